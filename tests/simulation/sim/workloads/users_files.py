"""Users files that reach the servers at different times, or never, or go back to an old revision.

Each process runs the production `UsersFileState`. `UsersFileScenario` checks I48 and I49, and reports the
committed permissions to `acl_users.PermissionChecker`, so that I15 covers them too.
"""

from typing import TYPE_CHECKING

from msgspec.structs import replace

from resplock.operations import Done, LoadUsersFile, User
from resplock.state.table import LockTable
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.environment.world import MS, Violation, exponential_delay
from tests.simulation.sim.workloads.acl_users import NAMES, SETS, user_with

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_FILE_NAMES = (*NAMES[1:], b"dan")
"""The users that a file may define. ACL SETUSER competes for all but the last."""
_POLL_INTERVAL = 50 * MS


class UsersFileScenario:
    """Publishes and distributes users files, and checks what the cluster makes of them."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._rng = self._world.rng("users files")
        self._published: list[LoadUsersFile] = []
        self._mounted: dict[str, LoadUsersFile] = {}
        """Each server's file, by ID. It survives the loss of the data directory."""
        self._loaded: dict[Process, LoadUsersFile] = {}
        self._committed = LoadUsersFile(0, "", ())
        self._committed_at: list[int] = []
        """The log indexes of the committed files that no node has enforced yet."""

    def start(self) -> None:
        self._change()
        self._poll()

    def stop(self) -> None:
        """Do nothing: files stop changing with the faults, and servers never stop polling."""

    def _change(self) -> None:
        """Give one server a new file, a conflicting one, the latest one or an old one."""
        if self._simulation.faults.is_stopped:
            return
        rng, published = self._rng, self._published
        if not published or rng.random() < 0.5:
            latest = published[-1].revision if published else 0
            names = sorted(rng.sample(_FILE_NAMES, rng.randint(1, len(_FILE_NAMES))))
            users = [user_with(name, rng.sample(SETS, rng.randint(0, 3))) for name in names]
            revision = max(latest + rng.choice((0, 1, 1, 3)), 1)
            logins = self._simulation.logins
            users = [logins.with_password(user, revision) for user in users]
            published.append(LoadUsersFile(revision, "/users", tuple(users)))
        file = published[-1] if rng.random() < 0.7 else rng.choice(published)
        self._mounted[rng.choice(self._simulation.hosts()).id] = file
        self._world.after(exponential_delay(rng, 200 * MS), self._change)

    def load_at_start(self, process: Process) -> None:
        """Give a starting process its file."""
        if self._load(process):
            self._simulation.logins.revision_at_start[process] = self._loaded[process].revision

    def _load(self, process: Process) -> bool:
        """Load a server's file if it has changed, and return whether it has."""
        file = self._mounted.get(process.id)
        if file is None or file is self._loaded.get(process):
            return False
        self._loaded[process] = file
        self._simulation.logins.revision_at_start.pop(process, None)
        process.gate.users_file.set_file(file)
        return True

    def _poll(self) -> None:
        for process in self._simulation.processes():
            process.call(self._poll_process, process)
        self._world.after(_POLL_INTERVAL, self._poll)

    def _poll_process(self, process: Process) -> None:
        self._load(process)
        process.gate.users_file.submit_if_due(process.mono_ms())
        # A node that shows a revision as committed has acknowledged it.
        while self._committed_at and self._committed_at[0] <= process.gate.acl_index:
            self._simulation.rules.answered[self._committed_at.pop(0)] = self._world.now

    def check_entry(self, entry: AppliedEntry, table: LockTable) -> None:
        """I48: check an entry that was applied for the first time."""
        commands = zip(entry.operations, entry.outcomes, strict=True)
        for index, (operation, outcome) in enumerate(commands, entry.first):
            if not isinstance(operation, LoadUsersFile):
                continue
            is_higher = operation.revision > self._committed.revision
            if (outcome == Done()) != is_higher:
                raise Violation(
                    f"I48: revision {operation.revision} after {self._committed.revision} got {outcome}"
                )
            if is_higher:
                self._committed = operation
                self._committed_at.append(index)
            else:
                self._simulation.coverage["outdated users files"] += 1
        self._check_users(table)

    def _check_users(self, table: LockTable) -> None:
        """Check that the state has the committed file's users, and not one that only an older file had."""
        wanted: dict[bytes, User | None] = {_FILE_NAMES[-1]: None}
        wanted |= {user.name: user for user in self._committed.users}
        for name, user in wanted.items():
            found = table.users.get(name)
            if (found and replace(found, changed_at=0)) != user:
                raise Violation(
                    f"I48: revision {self._committed.revision} has {user}, but the state has {found}"
                )

    def check_final_state(self) -> None:
        """I49: no server is left with a file that is newer than the committed one."""
        for process in self._simulation.processes():
            self._check_users(process.node.table)
            file = self._mounted.get(process.id)
            if file is not None and file.revision > self._committed.revision:
                raise Violation(
                    f"I49: {process.id} has revision {file.revision}, but {self._committed.revision} is "
                    "committed"
                )
