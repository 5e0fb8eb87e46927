"""The steps of a migration.

After a successful run, every selected key that is still in the source is also in the target, with the same
value, and expires there no earlier. The one exception is a token key that resplock has reclaimed. So the
target grants no lock while a holder can still rely on the source's grant.

That remains true only while no client writes to the source. The operator ensures it; the checks here detect a
client that writes during the run, but not an idle one.
"""

import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import closing

import click

from resplock.cli.migrate import fit, keys, native_locks, scope, writing
from resplock.cli.migrate.keys import Keys, Problems, now_ms
from resplock.cli.migrate.reading import Reading
from resplock.cli.migrate.scope import count
from resplock.cli.migrate.selection import Selection
from resplock.cli.migrate.servers import MigrationError, Server, check_pair
from resplock.cli.migrate.write_watch import WriteWatch
from resplock.resp.quoting import quote

_QUIET_MS = 1000
"""The minimum time for which the source is watched before the first write to the target."""
_LEFTOVER_MS_MAX = 3000
"""How long to wait for extra keys to expire. An earlier run's copies outlive their originals slightly."""
_PROGRESS_INTERVAL_MS = 1000
_EXAMPLES_MAX = 10
_STILL_WRITTEN = "the source is still being written; lock all applications out of it"


class Migration:
    """A copy of the selected keys of one database. All methods can raise MigrationError."""

    def __init__(
        self, source: Server, target: Server, patterns: Sequence[bytes], *, allow_empty: bool
    ) -> None:
        """allow_empty: whether to succeed if the source has keys, but none is selected."""
        check_pair(source, target)
        self._source = source
        self._target = target
        self._selection = Selection(patterns)
        self._allow_empty = allow_empty

    def dry_run(self) -> str:
        """Make the checks that precede the copy, and return a summary."""
        with closing(WriteWatch(self._source, self._selection)) as watch:
            watch.start()
            source, target = self._prepare(is_dry_run=True)
            watch.notifications()  # only to find out whether the subscription keeps up
        writing.rehearse(self._target, source.keys)
        if permanent := [name for name, key in source.keys.items() if not key.has_ttl]:
            _report(
                f"warning: {count(len(permanent))} without a TTL, such as {quote(min(permanent))}; a lock "
                "whose release fails in the pause would never expire, so drain such locks first"
            )
        # `run` reads both sides, copies, and then scans the target and a resplock source again.
        estimate_ms = max(source.elapsed_ms + target.elapsed_ms, _QUIET_MS)
        estimate_ms += writing.estimate_ms(source.keys) + target.elapsed_ms
        estimate_ms += source.elapsed_ms if self._source.is_resplock else 0
        return (
            f"dry run: {count(len(source.keys))} can be copied, in about {estimate_ms / 1000:.1f} s"
        )

    def run(self) -> str:
        """Copy and verify the keys, and return a summary."""
        with closing(WriteWatch(self._source, self._selection)) as watch:
            watch.start()
            started_ms = now_ms()
            originals, copies = (side.keys for side in self._prepare(is_dry_run=False))
            _sleep_until(started_ms + _QUIET_MS)
            _reject(_STILL_WRITTEN, watch.written(originals))
            writing.write(self._target, originals, copies, _Progress("copying"))
            self._verify(originals, watch)
        seconds = (now_ms() - started_ms) / 1000
        return f"copied and verified {count(len(originals))} in {seconds:.1f} s"

    def _prepare(self, *, is_dry_run: bool) -> tuple[Reading, Reading]:
        """Return readings of the source and of the target, or report all obstacles together."""
        source = self._read(self._source, "reading")
        _report(f"selected {count(len(source.keys))}")
        for line in scope.check(
            self._source,
            self._selection,
            source,
            allow_empty=self._allow_empty,
            is_dry_run=is_dry_run,
        ):
            _report(line)
        target = self._read_target_without_leftovers(source.keys)
        problems = dict.fromkeys(target.problems, "conflicts with a key in the target")
        problems |= keys.conflicts(source.keys, target.keys) | source.problems
        problems |= fit.skewed(source.keys, self._source, self._target)
        if self._source.is_resplock:
            problems |= native_locks.unrepresentable(self._source, self._selection)
        else:
            problems |= fit.oversized(source.keys)
        lines = _describe(problems) + self._check_memory(source.keys, target.keys)
        if lines:
            headline = "nothing was copied; see docs/migrating.md#errors"
            raise MigrationError("\n".join([headline, *lines]))
        return source, target

    def _read_target_without_leftovers(self, originals: Keys) -> Reading:
        target = self._read(self._target, "reading")
        limit_ms = now_ms() + _LEFTOVER_MS_MAX
        extra = {name: key.latest_ms for name, key in target.keys.items() if name not in originals}
        if extra and max(extra.values()) <= limit_ms:
            _sleep_until(max(extra.values()))
            for name in extra:
                del target.keys[name]  # `_verify` finds one that has not expired after all
        return target

    def _check_memory(self, originals: Keys, copies: Keys) -> list[str]:
        names = originals.keys() - copies.keys() - fit.reclaimable(originals, self._target)
        sizes = [fit.needed_bytes(name, originals[name], self._target) for name in names]
        needed, free = sum(sizes), fit.free_bytes(self._target, max(sizes, default=0))
        room = "no limit" if free is None else f"{free:,} free"
        summary = f"memory: about {needed:,} bytes needed, and the target has {room}"
        if free is not None and needed > free:
            return [f"  not enough {summary}"]
        _report(summary)
        return []

    def _verify(self, originals: Keys, watch: WriteWatch) -> None:
        # In this order, a key that has expired in the target must have expired in the source too.
        target = self._read(self._target, "verifying")
        # Redis has reported every key that was created since the first scan, which saves a second one.
        names = (
            None if self._source.is_resplock else originals.keys() | watch.notifications().keys()
        )
        source = self._read(self._source, "verifying", names)
        changes = keys.changes(originals, source.keys, now_ms()) | source.problems
        _reject(_STILL_WRITTEN, watch.written(originals) | changes)
        omissions = keys.omissions(source.keys, target.keys)
        for name in fit.reclaimable(source.keys, self._target):
            omissions.pop(name, None)
        _reject(
            "the target does not match the source; check that no application can reach it",
            omissions | keys.conflicts(originals, target.keys) | target.problems,
        )

    def _read(self, server: Server, verb: str, names: Iterable[bytes] | None = None) -> Reading:
        return Reading(server, self._selection, _Progress(f"{verb} {server}"), names)


class _Progress:
    """Reports the start of a step, and then its number of keys at intervals."""

    def __init__(self, step: str) -> None:
        self._step = step
        self._reported_ms = now_ms()
        _report(step)

    def __call__(self, done: int) -> None:
        if now_ms() >= self._reported_ms + _PROGRESS_INTERVAL_MS:
            self._reported_ms = now_ms()
            _report(f"{self._step}: {count(done)}")


def _report(line: str) -> None:
    click.echo(line, err=True)


def _reject(headline: str, problems: Problems) -> None:
    if problems:
        raise MigrationError("\n".join([headline, *_describe(problems)]))


def _describe(problems: Problems) -> list[str]:
    """Return a line for each kind of problem, with its first few keys."""
    by_reason = defaultdict(list)
    for name, reason in sorted(problems.items()):
        by_reason[reason].append(name)
    lines = []
    for reason, names in by_reason.items():
        examples = ", ".join(map(quote, names[:_EXAMPLES_MAX]))
        more = len(names) - _EXAMPLES_MAX
        lines.append(f"  {reason}: {examples}" + (f" and {more:,} more" if more > 0 else ""))
    return lines


def _sleep_until(time_ms: float) -> None:
    time.sleep(max(time_ms - now_ms(), 0) / 1000)
