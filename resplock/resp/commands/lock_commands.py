"""Declarations of the LOCK commands, resplock's native locking API. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp import history_schemas, reply_schemas
from resplock.resp.arguments import (
    Block,
    Conflict,
    Integer,
    Key,
    ListLength,
    OneOf,
    Pattern,
    PureToken,
    Text,
)
from resplock.resp.command import Group, NestedOptions, command
from resplock.resp.flags import LOADING_STALE, READ_FAST, READ_SLOW, WRITE_FAST, WRITE_SLOW, Flag
from resplock.resp.page_parser import Glossary

_WATCH_FLAGS = (Flag.PUBSUB, Flag.NOSCRIPT, *LOADING_STALE)
_KEYS_MAX = limits.ARGUMENTS_MAX // 2
"""The maximum number of keys after VERSIONS. The parser's limit on arguments is reached first."""
_ACQUIRE_COMPLEXITY = "O(sqrt(N) + log(M)) for a lock with N holders and M waiters"
_QUEUE_ERRORS = ("QUEUEFULL", "DEADLOCK", "UNBLOCKED", "WRONGTYPE")
_HOLD_ERRORS = ("NOTHELD", "NOTOWNER", "STALE", "WRONGTYPE")
_CONFLICTS = (
    Conflict("SHARED", "LIMIT", "a lock is either shared or a semaphore, not both"),
    Conflict("PERMITS", "SLOT", "a semaphore slot is always one permit"),
    Conflict("SHARED", "REENTRANT", "only exclusive holds can be reentrant"),
    Conflict("LIMIT", "REENTRANT", "only exclusive holds can be reentrant"),
)

_VERSION = Integer(minimum=1, maximum=limits.VERSION_MAX)
_GLOSSARY = Glossary(
    f"""
    * key: The lock.
    * owner: A string that uniquely identifies the client, such as a random ID.
    * VERSION (default any version): Only if the lock is held with this fencing token.
    * TTL (default {limits.TTL_MS_DEFAULT}): The time until the lock expires, unless it is renewed.
    * WAIT (default 0): How long to wait in the queue if the lock is not available. The connection blocks, so
      pipelined commands run only after the wait ends.
    * PRIORITY (default 0): The priority in the queue: higher priorities are served first, and equal
      priorities in arrival order. An attempt without WAIT overtakes only lower-priority waiters.
    * SHARED: Acquire the lock in shared (read) mode, which admits other shared holders.
    * LIMIT as semaphore: Use the lock as a semaphore with n permits, and acquire k of them. The first holder
      sets the limit. Regardless of n, a lock has at most {limits.HOLDERS_PER_LOCK} holders.
    * PERMITS (default 1)
    * SLOT: Also assign a semaphore slot from 0 to n - 1, which is exclusive to this holder and does not
      change. Holders may use different LIMIT values, so the semaphore can be resized while in use.
    * REENTRANT: Count how many times the owner acquires the lock. It must release the lock as many times.
    * REQUEST: An idempotency key that makes retries safe. A request that is repeated with the same owner and
      ID takes effect once and gets the original reply, whose `ttl_ms` is relative to the first request.
      Rejections are cached too, so each new attempt needs a new ID.
    * ONCLOSE (default KEEP): Whether to release the lock when the connection closes. If a holder acquires the
      lock again with RELEASE, the lock is tied to the connection of that request; a repeated REQUEST
      [adds its connection](waiting.md#release-on-disconnect) instead. KEEP is the same as omitting the
      option, and does not undo an earlier RELEASE of the same connection.
    * DELAY (default 0): The lock-delay: how long the lock stays unavailable after it expires, is broken or is
      released by a closed connection. It does not apply after LOCK.RELEASE. In a semaphore, only this
      holder's permits and slot stay unavailable. With SLOT, the default is the TTL.
    * ATLEAST (default 0): The minimum hold time, counted from the grant. Until it has passed, the lock (or
      this holder's share of it) is not granted again, even if it is released or lost. An earlier release
      still succeeds.
    * META as metadata: Metadata to store with the lock. LOCK.GET returns it, and LOCK.LIST can filter by it.
    """,
    {
        "key": Key(),
        "owner": Text(minimum=1, maximum=limits.OWNER_BYTES_MAX),
        "version": _VERSION,
        "VERSION": _VERSION,
        "SEQUENCE": Integer(minimum=1, maximum=limits.VERSION_MAX),
        "TTL": Integer(maximum=limits.TTL_MS_MAX, unit="milliseconds", note="0 = no expiry"),
        "WAIT": Integer(maximum=limits.WAIT_MS_MAX, unit="milliseconds", note="0 = do not wait"),
        "PRIORITY": Integer(minimum=limits.PRIORITY_MIN, maximum=limits.PRIORITY_MAX),
        "LIMIT n": Integer(field="limit", error_label="LIMIT", minimum=1, maximum=limits.LIMIT_MAX),
        "PERMITS": Integer(
            minimum=1, maximum=limits.LIMIT_MAX, note="at most LIMIT", bounded_by="limit"
        ),
        "REQUEST": Text(minimum=1, maximum=limits.REQUEST_BYTES_MAX),
        "ONCLOSE": OneOf(field="on_close", flag="RELEASE"),
        "SLOT": PureToken(field="wants_slot"),
        "DELAY": Integer(maximum=limits.TTL_MS_MAX, unit="milliseconds"),
        "ATLEAST": Integer(field="at_least_ms", maximum=limits.TTL_MS_MAX, unit="milliseconds"),
        "META": Block(unique=True),
        "META n": ListLength(0, limits.METADATA_PAIRS_MAX),
        "field": Text(minimum=1, maximum=limits.METADATA_KEY_BYTES_MAX),
        "value": Text(maximum=limits.METADATA_VALUE_BYTES_MAX),
        "REASON": Text(minimum=1, maximum=limits.REASON_BYTES_MAX),
        "CURSOR": Text(minimum=1, maximum=5 * limits.KEY_BYTES_MAX),
        "MATCH": Pattern(),
        "OWNER": Pattern(),
        "BEFORE": Integer(
            field="expires_before", minimum=1, unit="unix milliseconds", unix_time=True
        ),
        "AFTER": Integer(
            field="expires_after", minimum=1, unit="unix milliseconds", unix_time=True
        ),
        "COUNT": Integer(minimum=1, maximum=limits.LIST_COUNT_MAX),
    },
)

_HISTORY_FLAGS = (Flag.NOSCRIPT, *LOADING_STALE, Flag.NO_MULTI)
_HISTORY_GLOSSARY = Glossary(
    """
    * KEY (default any): Only this lock.
    * MATCH (default any): Only locks whose key matches this glob pattern.
    * FROM (default the oldest record): Only records that ended at or after this time.
    * TO (default now): Only records that started at or before this time.
    * CURSOR (default 0): The cursor returned by the previous call, or 0 for the first page.
    * COUNT (default 100): The number of records to return.
    """,
    {
        "KEY": Text(maximum=limits.KEY_BYTES_MAX),
        "MATCH": Pattern(),
        "OWNER": Pattern(),
        "CLIENT": Pattern(),
        "FROM": Integer(field="from_ms", unit="unix milliseconds", unix_time=True),
        "TO": Integer(field="to_ms", unit="unix milliseconds", unix_time=True),
        "CURSOR": Integer(),
        "COUNT": Integer(minimum=1, maximum=limits.LIST_COUNT_MAX),
    },
)
_HISTORY_NOTE = (
    "The node asks all other nodes and merges their answers, so the command needs no leader. It covers only "
    "the keys of the selected database that the user may read. Addresses are nil unless the user may call "
    "CLIENT LIST. As with SCAN, a page can be short or empty even though the cursor is not 0."
)

_EXTENDED_OPTIONS = (ops.ExtendedOptions, ops.AcquireExtended)
_command = partial(command, group=Group.LOCK, glossary=_GLOSSARY)

COMMANDS = (
    _command(
        ops.Acquire,
        (*WRITE_FAST, Flag.BLOCKING),
        shapes=(
            reply_schemas.GRANTED,
            reply_schemas.GRANTED_SLOT,
            reply_schemas.HELD,
            reply_schemas.HELD_AT_HOLDER_LIMIT,
            reply_schemas.TIMEOUT,
            reply_schemas.TIMEOUT_AT_HOLDER_LIMIT,
            reply_schemas.LOST,
        ),
        errors=_QUEUE_ERRORS,
        nested=NestedOptions("options", ops.AcquireOptions, extended=_EXTENDED_OPTIONS),
        conflicts=_CONFLICTS,
    )(f"""
        LOCK.ACQUIRE key owner [TTL ms] [WAIT ms] [PRIORITY n] [SHARED] [LIMIT n [PERMITS k] [SLOT]]
            [REENTRANT] [REQUEST id] [ONCLOSE <RELEASE | KEEP>] [DELAY ms] [ATLEAST ms]
            [META n field value [field value ...]]
        Acquires a lock, or extends it if the owner already holds it.

        A lock held by another owner is not an error: the reply identifies the holder and recommends when to
        retry.

        An owner that acquires its lock again keeps its fencing token (the `version` field), and the TTL is
        never shortened. Omitted options keep their previous values: ONCLOSE RELEASE and DELAY stay in effect
        for as long as the lock is held. After `resplock restore`, the first acquire of a restored lock
        without REENTRANT gets a new token.

        An acquire with REQUEST may [arrive late](locking.md#late-and-repeated-commands). Once the request has
        been answered or canceled, a copy has no effect. Before that, it can extend the owner's lock, but it
        never shortens the TTL or DELAY, and its ONCLOSE RELEASE does not apply to a lock that another
        connection acquired without it. An ID belongs to its owner and its keys, so a command for other keys
        is a separate request. On any of the same keys, a command that reuses the ID for a different list of
        keys, for a release, or for a granted lock in another mode gets ERR, even while the first command
        waits.

        An ID is remembered for {limits.REPLY_CACHE_TTL_MS} ms, with two exceptions. While the cluster has
        {limits.REQUESTS_MAX} IDs, an ID is kept until {limits.REQUESTS_PER_LIGHT_USER} newer ones have
        arrived from its owner or its connection, or {limits.REQUESTS_MAX} from all clients. A flood therefore
        displaces its own IDs first, unless each request has a new owner and connection. While the data
        exceeds 75% of the memory limit, an ID is kept for {limits.REPLY_CACHE_TTL_MS_MIN} ms if it is among
        its owner's latest {limits.REQUESTS_PER_OWNER}, unless the first limit applies too.

        With WAIT, the command blocks until the lock is granted or the wait times out. Set your [client's read
        timeout](waiting.md#read-timeouts) higher than WAIT. The queue is fair: a new attempt never overtakes
        a waiter of equal or higher priority, even if the lock is free at that moment.

        If a waiting connection closes, it immediately loses its queue position. With REQUEST, the position is
        kept for {limits.WAITER_GRACE_MS} ms, and the owner can resume waiting on any connection. An owner has
        at most one position in a queue: a second request takes it over with its own WAIT, and the first
        connection gets UNBLOCKED, or INDOUBT if the REQUEST is the same.

        A waiter also gets INDOUBT if its node catches up from a snapshot that skips the end of the wait.
        After INDOUBT, a client that is still waiting should repeat the request. WAIT works on a RESP3
        connection that has subscriptions. Inside MULTI, WAIT and LOCK.ENQUEUE are errors, and EXEC replies
        with EXECABORT.

        The [deadlock check](waiting.md#deadlock-detection) covers only waits, so it misses a cycle that is
        closed by a grant to an owner that waits on another connection. It also allows a wait after searching
        {limits.DEADLOCK_STEPS_MAX} wait-for edges. An owner that gets DEADLOCK loses any position that it had
        in this queue.

        A grant to a waiter with REQUEST that has disconnected is [unclaimed](waiting.md#unclaimed-grants). It
        is released {limits.WAITER_GRACE_MS} ms after the disconnect was detected, without DELAY, ATLEAST or a
        reserved slot, unless its TTL ends first. Commands that report or use its expiry see the earlier of
        these times. The owner claims it with LOCK.ACQUIRE, LOCK.RENEW or LOCK.KEEPALIVE, but not with a read.
        A claimed grant has its full TTL, as does one that the node sent before it detected the disconnect.

        With [ONCLOSE RELEASE](waiting.md#release-on-disconnect), a new acquire on another connection moves
        the tie. If that connection closes first, the server closes the earlier one within about a second,
        which also releases its other tied locks. An acquire that would exceed the [limit of tied
        connections](limits.md#sizes) gets BUSY.

        If one holder of a semaphore uses SLOT, all must. LIMIT is then at most 4096, and each holder gets a
        slot below its own LIMIT. Acquiring again with a LIMIT that excludes the slot is an error. A waiter
        blocks those behind it, even if slots above its LIMIT are free. A released slot is free immediately,
        but is reused last, and assignment restarts at 0 when no slot is held.

        Send the fencing token with each write to the protected resource, and have the resource reject any
        token lower than the highest one it has seen. This prevents a client that was paused past its TTL from
        overwriting newer data.
        {_ACQUIRE_COMPLEXITY}
    """),
    _command(
        ops.AcquireAll,
        (*WRITE_SLOW, Flag.BLOCKING),
        shapes=(
            reply_schemas.GRANTED,
            reply_schemas.HELD,
            reply_schemas.TIMEOUT,
            reply_schemas.LOST,
        ),
        errors=_QUEUE_ERRORS,
        nested=NestedOptions("options", ops.AcquireOptions),
        where={
            "n": ListLength(1, limits.ACQUIRE_ALL_KEYS_MAX),
            "key ...": Key(field="names", unique=True),
        },
    )("""
        LOCK.MACQUIRE n key [key ...] owner [TTL ms] [WAIT ms] [PRIORITY n] [REQUEST id]
            [ONCLOSE <RELEASE | KEEP>]
        Acquires several locks atomically, with one fencing token for all of them.

        Either all locks are granted or none, so clients that acquire several locks this way never deadlock
        with each other. A waiter joins all the queues with a single entry, and is granted the locks when it
        is first in every queue.

        The locks are exclusive. Each one is released, renewed and expired independently. If a repeated
        REQUEST gets `lost`, some of the locks may still be held: release them, or cancel the request.
        * key ...: The locks to acquire.
        O(N) where N is the number of keys
    """),
    _command(ops.Release, WRITE_FAST, shapes=(reply_schemas.RELEASED,), errors=_HOLD_ERRORS)("""
        LOCK.RELEASE key owner [VERSION version] [REQUEST id]
        Releases a lock.

        Releasing a lost lock returns an error. If VERSION is given, it also ends the lost lock's DELAY and
        frees its slot, so send the release as soon as the protected work has stopped. That does not apply to
        a reentrant lock that was lost with a count above 1, because an outer acquisition may still be
        working.

        Until the minimum hold time (ATLEAST) has passed, a repeated release succeeds, unless the owner has
        acquired the lock again in the meantime.

        In a transaction, the next waiter gets the lock after the last command, and `promoted` names it.
        * REQUEST: An idempotency key that the owner has not used yet. A release that is repeated with it
          takes effect once. Without it, each copy lowers the count of a reentrant lock.
        O(sqrt(N)) where N is the number of holders, for the release and for each waiter that is granted the
            lock
    """),
    _command(ops.Renew, WRITE_FAST, shapes=(reply_schemas.RENEWED,), errors=_HOLD_ERRORS)("""
        LOCK.RENEW key owner [VERSION version] [TTL ms] [SEQUENCE number]
        Renews a lock, so that it expires exactly TTL milliseconds from now. The fencing token does not
        change.

        The lock stores the TTL as the default for later renewals, and for the lock-delay of a semaphore slot.
        SEQUENCE protects that value too.
        * TTL (default the lock's current TTL)
        * SEQUENCE: Orders the renewals of a client that changes the TTL. After a renewal with SEQUENCE, only
          one with a higher number can shorten the lock, so a late copy of an earlier renewal is harmless.
          A renewal with TTL 0 and an outdated number reuses the lock's TTL.
        O(sqrt(N)) where N is the number of holders
    """),
    _command(
        ops.KeepAlive,
        WRITE_SLOW,
        shapes=(reply_schemas.KEEPALIVE_COUNT, reply_schemas.KEEPALIVE_LOST),
        where={
            "VERSIONS": Block(unique=True),
            "VERSIONS n": ListLength(1, _KEYS_MAX),
            "VERSIONS key": Key(),
        },
    )("""
        LOCK.KEEPALIVE owner [TTL ms] [VERSIONS n key version [key version ...]]
        Renews all locks that an owner holds.

        The owner's locks are renewed in all databases.

        The keys after VERSIONS are in the connection's selected database.
        * TTL (default the lock's current TTL)
        * VERSIONS: The keys and fencing tokens that the owner expects to hold. The reply lists the lost keys.
        O(N) where N is the number of locks that the owner holds
    """),
    _command(
        ops.GetLock,
        READ_FAST,
        shapes=(reply_schemas.LOCK_INFO, reply_schemas.NO_SUCH_LOCK),
        where={"FROM": Integer(field="from_version", minimum=1, maximum=limits.VERSION_MAX)},
    )("""
        LOCK.GET key [WAITERS] [FROM version]
        Returns the state of a lock: its holders, expiry, fencing token and metadata.

        `user`, `client_name` and `address` describe the client that acquired the lock, or that last renewed
        it with a LOCK command. Names are truncated to 64 bytes.

        The holders of a hash, set or sorted set are its elements. Each new element gets a new fencing token,
        and keeps it when its value, score or expiry changes. The lock is `exclusive` with one holder and
        `shared` with several, and `holds` is the value of the hash field. Redisson's `mode` field and
        Symfony's `__write__` member are not holders, but can make the lock exclusive. Such a key has no
        queue: LOCK.ACQUIRE, LOCK.RELEASE and LOCK.RENEW reply with WRONGTYPE, and the commands that act on
        all locks of an owner ignore it.

        These keys are plain data, not locks: lists, hashes with a value that is not a number, sorted sets
        with a score that is not a Unix timestamp, the keys of rate limiters, and Redisson's auxiliary keys.
        * WAITERS: Also return the waiters, in queue order.
        * FROM (default the oldest holder): List and count only the holders with this fencing token or a
          higher one, to get those that did not fit in the previous reply.
        O(N) where N is the number of holders and waiters returned
    """),
    _command(ops.ListLocks, READ_SLOW, shapes=(reply_schemas.LOCK_PAGE,))("""
        LOCK.LIST [CURSOR cursor] [MATCH glob] [OWNER glob] [HELD] [CONTESTED]
            [EXPIRES <BEFORE unix-ms | AFTER unix-ms> [EXPIRES <BEFORE unix-ms | AFTER unix-ms> ...]]
            [META n field value [field value ...]] [COUNT n]
        Scans the locks in the selected database, one page at a time.

        Start with cursor 0, and pass each returned cursor to the next call until it is 0 again.

        A lock that exists during the whole iteration is returned exactly once, regardless of concurrent
        changes.
        * CURSOR (default 0): The cursor returned by the previous call, or 0 to start an iteration.
        * MATCH (default any): Only locks whose key matches this glob pattern.
        * OWNER (default any): Only locks with an owner that matches this glob pattern.
        * HELD: Only locks that are held.
        * CONTESTED: Only locks with waiters.
        * EXPIRES (default any): Only locks that expire before or after this time. Both can be given.
        * META: Only locks with all these fields in their metadata.
        * COUNT: The maximum number of locks per page.
        O(N) where N is the number of locks and holders examined for a page, which is bounded
    """),
    _command(
        ops.Acquire,
        WRITE_FAST,
        shapes=(
            reply_schemas.GRANTED,
            reply_schemas.GRANTED_SLOT,
            reply_schemas.QUEUED,
            reply_schemas.TIMEOUT,
            reply_schemas.TIMEOUT_AT_HOLDER_LIMIT,
            reply_schemas.LOST,
        ),
        errors=("QUEUEFULL", "UNBLOCKED", "WRONGTYPE"),
        nested=NestedOptions(
            "options", ops.AcquireOptions, always={"blocking": False}, extended=_EXTENDED_OPTIONS
        ),
        conflicts=_CONFLICTS,
        where={"WAIT": Integer(minimum=1, maximum=limits.WAIT_MS_MAX, unit="milliseconds")},
    )(f"""
        LOCK.ENQUEUE key owner [TTL ms] [WAIT ms] [PRIORITY n] [SHARED] [LIMIT n [PERMITS k] [SLOT]]
            [REENTRANT] [REQUEST id] [ONCLOSE <RELEASE | KEEP>] [DELAY ms] [ATLEAST ms]
            [META n field value [field value ...]]
        Joins the queue for a lock without blocking the connection.

        The lock is granted automatically when the owner reaches the front of the queue, and the TTL starts at
        that time. To detect the grant, subscribe to the `acquired` event, call LOCK.GET, or call LOCK.ACQUIRE
        with the same owner, which returns the fencing token.

        A repeated REQUEST returns the outcome of the wait: `granted`, `timeout` or UNBLOCKED.

        With ONCLOSE RELEASE, a second LOCK.ENQUEUE of a queued owner ties the lock to both connections.
        * WAIT (default {limits.WAIT_MS_MAX}): How long the owner stays in the queue unless it enqueues again.
        {_ACQUIRE_COMPLEXITY}
    """),
    _command(ops.Cancel, WRITE_FAST, shapes=(reply_schemas.CANCELLED,), errors=("NOTWAITING",))("""
        LOCK.CANCEL key owner [REQUEST id]
        Leaves the queue for a lock, or cancels one attempt to acquire it.

        If a connection is blocked waiting for this owner, it gets UNBLOCKED. Without REQUEST, a lock that was
        already granted is not revoked, and must be released.

        With REQUEST, a granted lock is released as `unclaimed`, without DELAY or ATLEAST. The count of a
        reentrant lock decreases by one, and ATLEAST still applies if the owner has released another
        acquisition. Later copies of the request get UNBLOCKED for as long as its ID is remembered.

        If the owner held the lock before the request, or has acquired it again since, the lock stays held,
        and the reply is 0. It ends when each of those acquires has been canceled or released too. A request
        can no longer be undone after 16 further acquires of its lock without REENTRANT.

        At the memory limit, a waiting or granted request can always be canceled. Canceling one that has not
        arrived yet needs memory, and gets OOM once half of the reserve is used.
        * REQUEST (default any wait): Cancel [the attempt](waiting.md#canceling-an-attempt) with this ID:
          remove it from the queue, undo its grant, and reject it with UNBLOCKED if it arrives later. The
          owner's other waits and holds are not affected.
        O(log(N) + M) where N is the number of waiters and M the number that are granted the lock as a result
    """),
    _command(ops.GetBackoff, READ_FAST, shapes=(reply_schemas.BACKOFF_ADVICE,))("""
        LOCK.BACKOFF key
        Returns the recommended retry delay and backoff parameters for a lock.
    """),
    _command(ops.CheckFencingToken, READ_FAST, shapes=(reply_schemas.CHECKED,))("""
        LOCK.CHECK key version
        Checks whether a fencing token belongs to a current holder of a lock.

        The protected resource can use this command to verify that the client sending a write still holds the
        lock.
        * version: The fencing token to check.
        O(log(N)) where N is the number of holders or elements
    """),
    _command(
        ops.Break,
        (Flag.WRITE, Flag.ADMIN, Flag.FAST),
        shapes=(reply_schemas.BROKEN,),
        errors=("NOTHELD", "STALE"),
    )("""
        LOCK.BREAK key [VERSION version] [REASON text]
        Forcibly releases a lock, regardless of its holder. Intended for operators.

        If the lock has no holder, the command ends any remaining DELAY or ATLEAST time, which makes the lock
        available. It does not do so if VERSION is given, so that a repeated or delayed command is harmless.
        * REASON: The reason to show in the event and in the server log.
        O(N + M) where N is the number of holders removed and M the number of waiters that are granted the
            lock
    """),
    _command(ops.GetStats, READ_FAST, shapes=(reply_schemas.STATS,))("""
        LOCK.STATS
        Returns cluster-wide lock statistics.
    """),
    _command(
        flags=_HISTORY_FLAGS,
        shapes=(history_schemas.HOLDS,),
        glossary=_HISTORY_GLOSSARY,
        notes=(_HISTORY_NOTE,),
        errors=("BUSY",),
        categories=("read",),
        since="0.5.0",
    )("""
        LOCK.HISTORY [KEY key] [MATCH glob] [OWNER glob] [FROM unix-ms] [TO unix-ms] [LOST] [CURSOR cursor]
            [COUNT n] [CLIENT glob] [LATE]
        Returns past holds of locks, newest grant first: who held each lock, when, and how the hold ended.

        With KEY and without LOST, the current holds are included too. One hold was granted after another had
        ended if its `version` is greater than the other's `end_version`. Use that instead of the times, which
        come from the clocks of different leaders.

        Late attempts are LOCK.RENEW, LOCK.RELEASE, LOCK.CHECK, a script that is given the owner, `SET key
        owner XX` (ShedLock) and `HEXISTS key owner` (Redisson), but not other reads. The holder at the time
        is kept for the first four attempts of each lost hold. `resplock_overlaps_total` counts those that
        follow a conflicting grant, also while releases are sampled, but not if the lost hold exceeded its key
        pattern's [budget](lock-history.md#what-is-kept). Keys without digits share the budget of their common
        prefix, and when space runs out, the patterns with the most lost holds give way first.

        An overlap can be reported although no two workers ran concurrently: for two readers of a Redisson
        read-write lock; for a client that stalls for a whole TTL before it starts its work; for an expired
        key with data that another client recreates, if the old field or value is then used with HEXISTS or
        XX; for a semaphore within its limit, if a node has restarted since the loss, if it is a set or a
        sorted set, or if the attempt is a LOCK.CHECK and not all of its lost holds would fit; and for an
        attempt less than a millisecond before the next grant.

        DEL, UNLINK and GETDEL name no owner. They count as `released` from the holder's connection, or from a
        script that is given the owner. From a connection that has lost the key and not tried to acquire it
        since, they are a late attempt, and any current hold is `deleted`. From another connection with the
        holder's user, host and client name, as in a pool, they count as `released`, unless the lock came from
        a LOCK command or is a hash. An unnamed connection also matches a default name, so name services that
        share a user and a host. All other cases count as `deleted`.

        A gap's reason is `sampled` or `limit` if releases or lost holds exceeded their budgets; `start` if
        the node was not recording yet; `snapshot` or `resync` if it caught up from a snapshot or had
        diverged; `dropped` if its file was slow, full or corrupt; `retention` for deleted records; `clock` if
        the wall clock stepped back; `pollers` or `contention` if there were too many polling clients or
        contended locks; and `timeout` if a ranking took too long, and covers only the last hour.

        These go unrecorded without a gap: the expiry of a `resplock run --once` marker; a single rejected
        attempt; a late attempt more than an hour after the loss, if the node has restarted or needed the
        memory since; a LOCK.CHECK or HEXISTS in the last second before its node crashed; and the polling
        waits of a former leader whose data directory was wiped.

        Masked owners are the values of string keys, set members, and owners longer than 128 bytes. Other
        owners can be masked after a restart, or while over 10,000 owners hold locks. The reason `slow-disk`
        means that a sync took at least 500 ms and 10% of the TTL, on the holder's node, the leader or a node
        that the quorum needed.
        * OWNER (default any): Only holds whose owner matches this glob pattern. A masked owner also matches
          its whole original value.
        * LOST: Only holds that ended without a release.
        * CLIENT (default any): Only holds whose client name matches this glob pattern. A client without a
          name counts as `USER@HOST`, or as `USER` if the caller may not see addresses.
        * LATE: Only lost holds that their holder tried to use afterward.
        O(N) where N is the number of records examined for a page, which is bounded by a time limit
        Tips: nondeterministic_output
    """),
    _command(
        flags=_HISTORY_FLAGS,
        shapes=(history_schemas.RANKING, history_schemas.WAITS),
        glossary=_HISTORY_GLOSSARY,
        notes=(_HISTORY_NOTE,),
        errors=("BUSY",),
        categories=("read",),
        since="0.5.0",
    )("""
        LOCK.WAITS [KEY key] [MATCH glob] [FROM unix-ms] [TO unix-ms] [LIST] [OWNER glob] [CURSOR cursor]
            [COUNT n] [CLIENT glob]
        Returns the locks that clients waited for the longest, and the holders that made them wait.

        The ranking covers all minutes that the time range touches, and includes waits in progress. A client
        that polls is waiting from its first to its last attempt with the same key and token. A queued wait
        includes any outage of the cluster, which counts in the minute of its end, and against no holder.
        * LIST: Return the finished waits of 1 second or more instead, latest start first.
        * OWNER (default any): With LIST, only waits whose owner matches this glob pattern.
        * CLIENT (default any): With LIST, only waits whose client matches this glob pattern, as in
          LOCK.HISTORY.
        O(N) where N is the number of records examined, which is bounded by a time limit
        Tips: nondeterministic_output
    """),
    _command(
        flags=_WATCH_FLAGS,
        errors=("BUSY",),
        where={"owner ...": Text(field="owners", minimum=1, maximum=limits.OWNER_BYTES_MAX)},
    )(f"""
        LOCK.WATCH owner [owner ...]
        Notifies this connection when an owner loses a lock without releasing it.

        Requires RESP3. The connection receives a push message for each lock that expires, is broken or
        deleted, or is released because its connection closed. The message contains `lock`, the
        [event](#events) type, the database, the key, the owner, the fencing token and the reason.

        By the time the message arrives, the lock is already lost, so the protected resource is safe only if
        it rejects stale fencing tokens. Closing the connection, RESET and HELLO 2 stop the notifications.
        * owner ...: The owners to watch, at most {limits.OWNERS_WATCHED_MAX} per connection.
        -> integer: The number of owners that this connection watches.
        O(N) where N is the number of owners
    """),
    _command(
        flags=_WATCH_FLAGS,
        where={"owner ...": Text(field="owners", maximum=limits.OWNER_BYTES_MAX)},
    )("""
        LOCK.UNWATCH [owner [owner ...]]
        Stops the LOCK.WATCH notifications for the given owners.
        * owner ... (default all)
        -> integer: The number of owners that this connection still watches.
        O(N) where N is the number of owners
    """),
    _command(flags=LOADING_STALE, shapes=(reply_schemas.HELP,))("""
        LOCK.HELP
        Returns a summary of the LOCK commands.
    """),
)
