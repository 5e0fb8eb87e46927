"""Declarations of the LOCK commands, resplock's native locking API. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp import shapes
from resplock.resp.arguments import (
    Block,
    Conflict,
    Count,
    Integer,
    Key,
    OneOf,
    Pattern,
    PureToken,
    Text,
)
from resplock.resp.command import Group, Nested, command
from resplock.resp.flags import ANYTIME, READ, READ_SLOWLY, WRITE, WRITE_SLOWLY, Flag
from resplock.resp.notation import Glossary

_WATCH = (Flag.PUBSUB, Flag.NOSCRIPT, *ANYTIME)
_KEYS_MAX = limits.ARGUMENTS_MAX // 2
"""The maximum number of keys after VERSIONS. The parser's limit on arguments is reached first."""
_ACQUIRE_COMPLEXITY = "O(sqrt(N) + log(M)) for a lock with N holders and M waiters"
_QUEUE_ERRORS = ("QUEUEFULL", "DEADLOCK", "UNBLOCKED", "WRONGTYPE")
_HOLD_ERRORS = ("NOTHELD", "NOTOWNER", "STALE", "WRONGTYPE")
_CONFLICTS = (
    Conflict("SHARED", "LIMIT", "a lock is either shared or a semaphore, not both"),
    Conflict("PERMITS", "SLOT", "a number is one permit"),
    Conflict("SHARED", "REENTRANT", "only exclusive holds can be reentrant"),
    Conflict("LIMIT", "REENTRANT", "only exclusive holds can be reentrant"),
)

_VERSION = Integer(least=1, most=limits.VERSION_MAX)
_GLOSSARY = Glossary(
    f"""
    * key: The lock.
    * owner: Identifies the client: any bytes that no other client uses, such as a random ID.
    * VERSION (default any version): Only if the hold has this fencing version.
    * TTL (default {limits.TTL_MS_DEFAULT}): The time until the hold expires unless it is renewed.
    * WAIT (default 0): How long to wait in the queue if the lock is not available. The connection is blocked
      meanwhile, and commands sent after this one run when the wait is over.
    * PRIORITY (default 0): The priority in the queue: higher priorities go first, and equal ones are served
      in order of arrival. An attempt without WAIT goes ahead only of waiters with a lower priority.
    * SHARED: Hold the lock together with other shared holders, as readers do.
    * LIMIT as semaphore: Use the lock as a semaphore with n permits, of which this hold takes k. The first
      hold sets the limit. Whatever n is, a lock has at most {limits.HOLDERS_PER_LOCK} holders.
    * PERMITS (default 1)
    * SLOT: Also get a number from 0 to n - 1 that no other hold has, and that stays with the hold. The holds
      may differ in LIMIT, so that it can change while some are held.
    * REENTRANT: Count how many times the owner acquires the lock. It must release the lock as many times.
    * REQUEST: Makes retries safe: a request that is repeated with the same owner and ID takes effect once and
      gets the same answer, whose `ttl_ms` counts from the first one. Refusals are remembered too, so a new
      attempt needs a new ID.
    * ONCLOSE (default KEEP): What happens to the hold when the connection closes. A holder that asks again
      with RELEASE ties its hold to the connection it asks on. KEEP is the same as leaving the option out, and
      does not undo an earlier RELEASE.
    * DELAY (default 0): How long nobody is granted the lock after the hold ends without LOCK.RELEASE, because
      it expires, is broken, or its connection closes. Of a semaphore, only the permits of this hold stay
      taken. With SLOT, so does its number, for the TTL if DELAY is left out.
    * ATLEAST (default 0): How long nobody is granted what the hold has, counted from its own grant, however
      the hold ends. A release before then succeeds.
    * META as metadata: Fields to store with the hold. LOCK.GET shows them, and LOCK.LIST can search by them.
    """,
    {
        "key": Key(),
        "owner": Text(least=1, most=limits.OWNER_BYTES_MAX),
        "version": _VERSION,
        "VERSION": _VERSION,
        "TTL": Integer(
            most=limits.TTL_MS_MAX, unit="milliseconds", note="0 = no expiry", cached=True
        ),
        "WAIT": Integer(
            most=limits.WAIT_MS_MAX, unit="milliseconds", note="0 = do not wait", cached=True
        ),
        "PRIORITY": Integer(least=limits.PRIORITY_MIN, most=limits.PRIORITY_MAX),
        "LIMIT n": Integer(field="limit", known_as="LIMIT", least=1, most=limits.LIMIT_MAX),
        "PERMITS": Integer(least=1, most=limits.LIMIT_MAX, note="at most LIMIT", at_most="limit"),
        "REQUEST": Text(least=1, most=limits.REQUEST_BYTES_MAX),
        "ONCLOSE": OneOf(field="on_close", flag="RELEASE"),
        "SLOT": PureToken(field="numbered"),
        "DELAY": Integer(most=limits.TTL_MS_MAX, unit="milliseconds"),
        "ATLEAST": Integer(field="at_least_ms", most=limits.TTL_MS_MAX, unit="milliseconds"),
        "META": Block(unique=True),
        "META n": Count(0, limits.METADATA_PAIRS_MAX),
        "field": Text(least=1, most=limits.METADATA_KEY_BYTES_MAX),
        "value": Text(most=limits.METADATA_VALUE_BYTES_MAX),
        "REASON": Text(least=1, most=limits.REASON_BYTES_MAX),
        "CURSOR": Text(least=1, most=4 * limits.KEY_BYTES_MAX),
        "MATCH": Pattern(),
        "OWNER": Pattern(),
        "BEFORE": Integer(
            field="expires_before", least=1, unit="unix milliseconds", unix_time=True
        ),
        "AFTER": Integer(field="expires_after", least=1, unit="unix milliseconds", unix_time=True),
        "COUNT": Integer(least=1, most=limits.LIST_COUNT_MAX, cached=True),
    },
)

_FULLER = (ops.HoldOptions, ops.AcquireHold)
_command = partial(command, group=Group.LOCK, glossary=_GLOSSARY)

COMMANDS = (
    _command(
        ops.Acquire,
        (*WRITE, Flag.BLOCKING),
        shapes=(
            shapes.GRANTED,
            shapes.GRANTED_SLOT,
            shapes.HELD,
            shapes.HELD_AT_HOLDER_LIMIT,
            shapes.TIMEOUT,
            shapes.TIMEOUT_AT_HOLDER_LIMIT,
            shapes.LOST,
        ),
        errors=_QUEUE_ERRORS,
        nested=Nested("options", ops.Options, fuller=_FULLER),
        conflicts=_CONFLICTS,
    )(f"""
        LOCK.ACQUIRE key owner [TTL ms] [WAIT ms] [PRIORITY n] [SHARED] [LIMIT n [PERMITS k] [SLOT]]
            [REENTRANT] [REQUEST id] [ONCLOSE <RELEASE | KEEP>] [DELAY ms] [ATLEAST ms]
            [META n field value [field value ...]]
        Acquires a lock, or extends the hold if the owner already has the lock.

        A lock held by another owner is not an error: the reply names the holder and advises when to try
        again.

        An owner that acquires its lock again gets the same version, and its TTL is never shortened. Options
        that are left out keep their earlier values: a tie to a connection, or a DELAY, lasts as long as the
        hold.

        With WAIT, the command blocks until the lock is granted or the wait times out. Set your [client's read
        timeout](waiting.md#read-timeouts) to more than that. The queue is fair: a new attempt never overtakes
        a waiter of equal or higher priority, even if the lock is free at that moment.

        A connection that closes while waiting loses its place in the queue at once. With REQUEST, the place
        is kept for {limits.WAITER_GRACE_MS} ms, and its owner can take it up again on any connection. An
        owner has one place in a queue: a second request takes the place over with its own WAIT, and the
        connection that was waiting gets UNBLOCKED, or INDOUBT if the REQUEST is the same.

        A grant to a waiter that has disconnected is [unclaimed](waiting.md#unclaimed-grants): it ends within
        {limits.WAITER_GRACE_MS} ms unless the owner repeats the request or renews the lock. LOCK.GET does not
        claim it, and DELAY and ATLEAST do not apply when it ends this way.

        Send the version with each write to the resource that the lock protects, and have the resource reject
        any version lower than one it has already seen. A client that was paused past its TTL then does no
        harm.
        {_ACQUIRE_COMPLEXITY}
    """),
    _command(
        ops.AcquireAll,
        (*WRITE_SLOWLY, Flag.BLOCKING),
        shapes=(shapes.GRANTED, shapes.HELD, shapes.TIMEOUT, shapes.LOST),
        errors=_QUEUE_ERRORS,
        nested=Nested("options", ops.Options),
        where={
            "n": Count(1, limits.ACQUIRE_ALL_KEYS_MAX),
            "key ...": Key(field="names", unique=True),
        },
    )("""
        LOCK.MACQUIRE n key [key ...] owner [TTL ms] [WAIT ms] [PRIORITY n] [REQUEST id]
            [ONCLOSE <RELEASE | KEEP>]
        Acquires several locks, either all or none, with one version for all of them.

        All locks are granted at the same moment, so clients that acquire several locks this way never
        deadlock with each other. A waiter has one place in all the queues, and is granted the locks when it
        is first in each queue.

        The holds are exclusive. Each one is released, renewed and lost separately.
        * key ...: The locks to acquire.
        O(N) where N is the number of keys
    """),
    _command(ops.Release, WRITE, shapes=(shapes.RELEASED,), errors=_HOLD_ERRORS)("""
        LOCK.RELEASE key owner [VERSION version]
        Releases a lock.

        If the lock was lost, this is an error. But with the version, it also ends the DELAY of the lost hold:
        send it as soon as the work under the lock has stopped.

        While the ATLEAST time of a released hold lasts, repeating the release succeeds, unless the owner has
        been granted the lock again since.
        O(sqrt(N)) where N is the number of holders, for this hold and each waiter that is granted the lock
    """),
    _command(ops.Renew, WRITE, shapes=(shapes.RENEWED,), errors=_HOLD_ERRORS)("""
        LOCK.RENEW key owner [VERSION version] [TTL ms]
        Renews a hold, which then expires exactly TTL milliseconds from now. Its version stays the same.
        * TTL (default the hold's current TTL)
        O(sqrt(N)) where N is the number of holders
    """),
    _command(
        ops.KeepAlive,
        WRITE_SLOWLY,
        shapes=(shapes.KEPT, shapes.KEPT_LOST),
        where={
            "VERSIONS": Block(unique=True),
            "VERSIONS n": Count(1, _KEYS_MAX),
            "VERSIONS key": Key(),
        },
    )("""
        LOCK.KEEPALIVE owner [TTL ms] [VERSIONS n key version [key version ...]]
        Renews all holds of an owner.

        The owner's holds are renewed in all databases.

        The keys after VERSIONS are in the connection's selected database.
        * TTL (default the hold's current TTL)
        * VERSIONS: The holds that the owner believes it has. The reply lists those that were lost.
        O(N) where N is the number of holds of this owner
    """),
    _command(ops.GetLock, READ, shapes=(shapes.LOCK_INFO, shapes.NOT_THERE))("""
        LOCK.GET key [WAITERS]
        Returns the state of a lock: its holders, expiry, version and metadata.
        * WAITERS: Also return the waiters, in the order of the queue.
        O(N) where N is the number of holders and waiters returned
    """),
    _command(ops.ListLocks, READ_SLOWLY, shapes=(shapes.LOCK_PAGE,))("""
        LOCK.LIST [CURSOR cursor] [MATCH glob] [OWNER glob] [HELD] [CONTESTED]
            [EXPIRES <BEFORE unix-ms | AFTER unix-ms> [EXPIRES <BEFORE unix-ms | AFTER unix-ms> ...]]
            [META n field value [field value ...]] [COUNT n]
        Iterates over the locks in the selected database, one page at a time.

        Start with cursor 0, then pass the cursor of each page to get the next one, until it is 0 again.

        A lock that exists during the whole iteration is returned exactly once, whatever else changes.
        * CURSOR (default 0): The cursor that the previous page returned, or 0 to start.
        * MATCH (default any): Only locks whose key matches this glob.
        * OWNER (default any): Only locks with an owner that matches this glob.
        * HELD: Only locks that are held.
        * CONTESTED: Only locks with waiters.
        * EXPIRES (default any): Only holds that expire before or after this time. Both can be given.
        * META: Only locks with all these fields in their metadata.
        * COUNT: The most locks to return in one page.
        O(N) where N is the number of locks and holders examined for a page, which is limited
    """),
    _command(
        ops.Acquire,
        WRITE,
        shapes=(
            shapes.GRANTED,
            shapes.GRANTED_SLOT,
            shapes.QUEUED,
            shapes.TIMEOUT,
            shapes.TIMEOUT_AT_HOLDER_LIMIT,
            shapes.LOST,
        ),
        errors=("QUEUEFULL", "UNBLOCKED", "WRONGTYPE"),
        nested=Nested("options", ops.Options, always={"blocking": False}, fuller=_FULLER),
        conflicts=_CONFLICTS,
        where={"WAIT": Integer(least=1, most=limits.WAIT_MS_MAX, unit="milliseconds", cached=True)},
    )(f"""
        LOCK.ENQUEUE key owner [TTL ms] [WAIT ms] [PRIORITY n] [SHARED] [LIMIT n [PERMITS k] [SLOT]]
            [REENTRANT] [REQUEST id] [ONCLOSE <RELEASE | KEEP>] [DELAY ms] [ATLEAST ms]
            [META n field value [field value ...]]
        Joins the queue for a lock without blocking the connection.

        The lock is granted automatically when the owner's turn comes, and its TTL starts then. The grant is
        visible as the event `acquired`, in LOCK.GET, and through LOCK.ACQUIRE by the same owner, which
        returns the version.

        A repeated REQUEST gets the outcome of its place in the queue: granted, `timeout` or UNBLOCKED.
        * WAIT (default {limits.WAIT_MS_MAX}): How long the place in the queue lasts unless the same owner
          asks again.
        {_ACQUIRE_COMPLEXITY}
    """),
    _command(ops.Cancel, WRITE, shapes=(shapes.CANCELLED,), errors=("NOTWAITING",))("""
        LOCK.CANCEL key owner
        Leaves the queue for a lock.

        A connection that is blocked on this place gets UNBLOCKED. A lock that was granted just before is not
        taken back: release it.
        O(log(N) + M) where N is the number of waiters and M the number that are granted the lock as a result
    """),
    _command(ops.GetBackoff, READ, shapes=(shapes.ADVICE,))("""
        LOCK.BACKOFF key
        Returns when to try again to acquire a lock.
    """),
    _command(ops.CheckVersion, READ, shapes=(shapes.CHECKED,))("""
        LOCK.CHECK key version
        Checks whether a fencing version belongs to a lock's current hold.

        The resource that the lock protects can use it to check that the client sending a write still holds
        the lock.
        * version: The fencing version to check.
        O(log(N)) where N is the number of holders or elements
    """),
    _command(
        ops.Break,
        (Flag.WRITE, Flag.ADMIN, Flag.FAST),
        shapes=(shapes.BROKEN,),
        errors=("NOTHELD", "STALE"),
    )("""
        LOCK.BREAK key [VERSION version] [REASON text]
        Forcibly releases a lock, whoever holds it. For operators.

        If nobody holds the lock, this ends a DELAY and an ATLEAST, after which the lock is free. With VERSION
        it does not, so that it does no harm when it is repeated or comes late.
        * REASON: The reason, which the event and the log will show.
        O(N + M) where N is the number of holds that end and M the number of waiters that are granted the lock
    """),
    _command(ops.GetStats, READ, shapes=(shapes.STATS,))("""
        LOCK.STATS
        Returns statistics of the lock table.
    """),
    _command(
        flags=_WATCH,
        errors=("BUSY",),
        where={"owner ...": Text(field="owners", least=1, most=limits.OWNER_BYTES_MAX)},
    )(f"""
        LOCK.WATCH owner [owner ...]
        Notifies this connection when an owner loses a lock that it did not release.

        It needs RESP3. The connection gets a push for each hold that expires, is broken or deleted, or is
        released because its connection closed. The push contains `lock`, the kind of [event](#events), the
        database, the key, the owner, the version and the reason.

        By the time the push arrives, the lock is already lost, so the resource that it protects is safe only
        if it rejects old versions. Closing the connection, RESET and HELLO 2 stop the notifications.
        * owner ...: The owners to watch, at most {limits.OWNERS_WATCHED_MAX} per connection.
        -> integer: The number of owners that this connection watches.
        O(N) where N is the number of owners
    """),
    _command(
        flags=_WATCH, where={"owner ...": Text(field="owners", most=limits.OWNER_BYTES_MAX)}
    )("""
        LOCK.UNWATCH [owner [owner ...]]
        Stops notifying this connection about owners.
        * owner ... (default all)
        -> integer: The number of owners that this connection still watches.
        O(N) where N is the number of owners
    """),
    _command(flags=ANYTIME, shapes=(shapes.HELP,))("""
        LOCK.HELP
        Returns help about the LOCK commands.
    """),
)
