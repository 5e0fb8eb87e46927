"""The server's limits, timeouts and cost constants.

Pure. There are two kinds:

- Replicated limits are read by `apply`, so they must be equal on every replica. To change one, add a new
  constant and guard it with the next feature level (see `resplock.levels`).
- Node-local limits apply before a command is proposed, or to sockets and memory. Some that only one module
  needs are defined in that module.

The compiled (mypyc) build inlines `Final` constants for speed. Tests patch the other constants, in both
builds.

A *step* is a deterministic unit of work; scripts, transactions and glob matching each have their own. A
*turn* is one iteration of the event loop.
"""

from typing import Final

# --- numbers on the wire and on disk -------------------------------------------------------------

INTEGER_MAX: Final = 2**63 - 1
"""The largest integer in any message or record."""
VERSION_MAX: Final = 2**53 - 1
"""The largest fencing token. Clients that only have doubles can still represent it exactly."""
CLOCK_TOKEN_MAX: Final = VERSION_MAX - 2**50
"""The highest start for tokens that follow the clock. It leaves room to grow even if the clock is absurd."""
RESTORE_VERSION_GAP: Final = 1_000_000_000
"""A restored cluster skips at least this many fencing tokens, because the lost cluster may have issued them.
This is about ten hours of grants.
"""
RESTORE_CLOCK_SKEW_MS_MAX: Final = 60_000
"""The clock skew that a restore tolerates: how far the local clock may lag the data's latest timestamp."""

# --- replicated limits: read by apply ------------------------------------------------------------

DATABASES: Final = 16
EXPIRATIONS_PER_ENTRY = 1_000
"""Holds and waits that one entry ends because of expiry or disconnects: 3 to 10 ms of work. A command always
expires its own keys first.
"""
WAITER_REMOVAL_COST: Final = 8
"""What ending a waiter, or a hold tied to a connection, counts toward `EXPIRATIONS_PER_ENTRY`."""
ONCLOSE_HOLDS_PER_CLIENT = 10_000
"""ONCLOSE RELEASE holds per connection. Further requests get -BUSY."""
ONCLOSE_CLIENTS_PER_HOLD = 32
"""Open connections that one ONCLOSE RELEASE hold or waiter is tied to. Further connections get -BUSY."""
ONCLOSE_CLIENTS_PER_SHARED_HOLD = 8
"""The same for a shared lock or a semaphore, all of whose holds must fit into one snapshot chunk."""
REACQUISITIONS_PER_HOLD = 16
"""Non-reentrant acquires of a held lock that LOCK.CANCEL can tell apart. Earlier requests become final."""
KEEPALIVE_HOLDS_MAX = 20_000
"""Holds that one LOCK.KEEPALIVE may renew inside a transaction, or anywhere below feature level RELEASE_0_3:
100 ms of work. The command is rejected if the owner has more.
"""
ELEMENTS_MAX = 10_000
"""Elements per key, such as the fields of a hash or the members of a set."""
COLLECTION_BYTES_MAX = 1 << 20
"""Total bytes of one key's elements."""
LONG_LIST_ITEMS_MAX = 1_000_000
"""Items per list, from feature level RELEASE_0_5 on. Copying that many for a snapshot, or freeing them,
takes up to 30 ms. One command still handles at most `ELEMENTS_MAX` and `COLLECTION_BYTES_MAX`.
"""
LONG_LIST_BYTES_MAX = 64 << 20
"""Total bytes of one list's items, from feature level RELEASE_0_5 on."""
COMBINED_ELEMENTS_MAX = 30_000
"""Total elements in the input keys of a command such as ZUNION."""
SORT_LOOKUPS_MAX: Final = 20_000
"""Keys that the BY and GET patterns of one SORT may look up: 30 ms."""
KEEPALIVE_HOLDS_PER_YIELD = 1_000
"""LOCK.KEEPALIVE yields to the event loop after this many holds: 2 to 5 ms."""
OPERATIONS_PER_YIELD = 256
"""Applying an entry yields after this many commands. A command that queues takes up to 0.1 ms."""
SCRIPT_STEPS_PER_YIELD: Final = 10_000
"""Applying an entry also yields after this many script steps: 2 ms."""
REPLY_CACHE_TTL_MS = 600_000
"""How long the reply to a REQUEST ID is kept for idempotent retries, on the replicated clock."""
REQUESTS_PER_OWNER = 128
"""REQUEST IDs kept per owner near the memory limit, and always below feature level RELEASE_0_7."""
REQUESTS_PER_LIGHT_USER = 1_024
"""In a full cache, an owner or a connection with more REQUEST IDs than this loses its oldest first."""
REQUESTS_MAX = 400_000
"""REQUEST IDs kept in total, about 0.7 kB each. Clients retry within 15 s, so this covers 26,000 grants per
second, more than three nodes have reached without pipelining.
"""
MEAN_HOLD_TIMES_MAX = 65_536
"""Locks whose mean hold time is tracked individually. The oldest is evicted first."""
WAITERS_PER_LOCK = 10_000
"""Waiters in one lock's queue. Further requests get -QUEUEFULL."""
WAITERS_MAX = 100_000
"""Waiters in all queues, about 1 kB each. Further requests get -BUSY."""
ASYNC_WAITS_PER_CLIENT = 32_768
"""Pending lock waits of one connection after HELLO 3 ASYNCWAIT. Further requests get -BUSY."""
HOLDERS_PER_LOCK = 4096
"""Holds per shared lock or semaphore. Further requests wait, or are rejected with `max_holders`."""
DEADLOCK_STEPS_MAX = 256
"""Wait-for edges that deadlock detection follows: 0.5 ms. The search runs only if another owner may be
waiting for the requester.
"""
WAITER_GRACE_MS = 10_000
"""How long a disconnected waiter with a REQUEST ID keeps its queue position for a retry."""
KEYS_PER_ENTRY = 10_000
"""Keys in all multi-key commands of one entry: about 100 ms of work. Further commands get -BUSY."""
ANSWER_BYTES_PER_ENTRY: Final = 4 << 20
"""Bytes of values and script replies in the answers of one entry. Further commands get -BUSY. This ensures
that the answers to a forwarded batch fit in one message.
"""
SLOTS: Final = 16384
"""Hash slots, as in Redis Cluster."""
SCRIPT_SOURCE_BYTES_MAX: Final = 16 * 1024
"""Length of a script's source, including comments, below feature level RELEASE_0_6."""
SCRIPT_TOKENS_MAX: Final = 1_000
"""Lexical tokens per script, below feature level RELEASE_0_6."""
LONG_SCRIPT_SOURCE_BYTES_MAX: Final = 32 * 1024
"""Length of a script's source, from RELEASE_0_6 on."""
LONG_SCRIPT_TOKENS_MAX: Final = 4_000
"""Lexical tokens per script, from RELEASE_0_6 on. Each takes up to 6 microseconds to compile. The longest
known lock library script has 3,208.
"""
SCRIPT_TOKEN_STEPS: Final = 25
"""Steps charged for compiling one token."""
SCRIPT_COMMENT_STEPS: Final = 8
"""Steps charged for compiling one comment or escape sequence, from RELEASE_0_6 on."""
SCRIPT_STEPS_MAX: Final = 20_000
"""Base step budget of one script run. A step evaluates one syntax tree node in at most 0.25 microseconds, so
the budget blocks the event loop for up to 5 ms. A lock library's script takes about 150 steps.
"""
SCRIPT_KEY_STEPS: Final = 150
"""Extra budget per declared key, enough for two commands on each. Without it, a script could stop halfway and
leave locks behind. With 1,000 keys, those commands take 15 to 30 ms, and the most expensive script about 45
ms.
"""
SCRIPT_ELEMENT_STEPS: Final = 200
"""Extra budget per element of the declared keys."""
SCRIPT_OTHER_KEYS_MAX: Final = 10_000
"""Undeclared keys that a script may access."""
SCRIPT_TOTAL_STEPS_MAX: Final = 200_000
"""Cap on a run's total budget, regardless of its keys: 40 ms, plus up to 10 ms to roll back. Applies from
feature level RELEASE_0_3 on.
"""
SCRIPT_CHANGE_STEPS: Final = 4
"""Steps charged per element that a command adds or changes, from RELEASE_0_3 on."""
SCRIPT_REMOVAL_STEPS: Final = 10
"""Steps charged per removed element, from RELEASE_0_3 on. Undoing a removal takes about this long."""
SCRIPT_MEMBERS_SHIFTED_PER_STEP: Final = 250
"""Setting a score costs one extra step per this many members of the sorted set, which must be shifted."""
SCRIPT_COMBINED_STEPS: Final = 30
"""Steps charged per key, or per 4 elements, that a command combines, copies or sorts, from RELEASE_0_3 on."""
SCRIPT_SEARCHED_PER_STEP: Final = 4
"""Elements that a command such as LREM may scan per step, from RELEASE_0_3 on."""
SCRIPT_MESSAGES_MAX: Final = 1_000
"""Messages that a script may publish."""
SCRIPT_DRY_RUN_STEPS_PER_TURN: Final = 40_000
"""Script steps per turn for dry runs, which detect scripts that change nothing: about 10 ms. Further scripts
go straight to the log.
"""
SCRIPT_STEPS_PER_ENTRY: Final = 500_000
"""Steps of all scripts in one log entry: about 100 ms. Further scripts get -BUSY. From feature level
RELEASE_0_6 on, native scripts may take as many steps again, so that slow scripts cannot block an unlock.
"""
SCRIPTS_MAX: Final = 1_000
"""Scripts in the script cache; see `ScriptCache` for the order of eviction."""
SCRIPTS_BYTES_MAX: Final = 512 * 1024
"""Total source bytes in the script cache. Compiled scripts take up to 300 times as much memory."""
LIBRARIES_MAX: Final = 100
"""Function libraries. Each has the same size limit as a script."""
LIBRARY_METADATA_BYTES_MAX: Final = 8 * 1024
"""Size of a library's FUNCTION LIST output without its code: the names and descriptions of its functions,
plus 64 bytes per function.
"""
SCRIPT_NATIVE_STEPS: Final = 20
"""Steps charged for a native script, which bypasses the interpreter."""
SCRIPT_CALL_STEPS: Final = 20
"""Steps charged per redis.call."""
SCRIPT_ARGUMENT_STEPS: Final = 7
"""Steps charged per redis.call argument, because a command may do work for each."""
SCRIPT_CATCH_STEPS: Final = 10
"""Steps charged for catching an error."""
SCRIPT_UNWIND_STEPS: Final = 2
"""Extra steps charged per frame (see `SCRIPT_FRAMES_MAX`) that a caught error unwinds."""
SCRIPT_BYTES_PER_STEP: Final = 256
"""Bytes that a library call may read, or elements that it may move, per step."""
SCRIPT_BYTES_COMPARED_PER_STEP: Final = 8192
"""String bytes that may be compared per step."""
SCRIPT_BYTES_MAX: Final = 1 << 20
"""Total bytes of the strings and tables that one run creates, including temporary ones."""
SCRIPT_REWRITTEN_BYTES_MAX: Final = 4 << 20
"""Total bytes of the values that one run rewrites with APPEND and SETRANGE: 5 ms."""
SCRIPT_STRING_BYTES_MAX: Final = 64 * 1024
"""Length of a string that a script creates. No value or argument is longer."""
SCRIPT_REPLY_BYTES_MAX: Final = 128 * 1024
"""Size of a script's reply, counting 16 extra bytes per element."""
SCRIPT_ELEMENT_BYTES: Final = 32
"""Bytes charged for storing an element in a Lua table."""
SCRIPT_VALUES_MAX: Final = 8_000
"""Values that one call may return, as in Lua."""
SCRIPT_NESTING_MAX: Final = 60
"""Depth of a script's syntax tree. Together with `SCRIPT_FRAMES_MAX`, this keeps scripts well below Python's
recursion limit, so results do not depend on the stack depth at which `apply` is called.
"""
SCRIPT_FRAMES_MAX: Final = 2_000
"""Call depth, measured in syntax tree nodes: about 10 per Lua function call."""
SCRIPT_STACK_FRAMES: Final = 3 * SCRIPT_FRAMES_MAX + 1_000
"""Python stack frames provided for scripts: up to 3 per node, plus room for the callers of `apply`. These
frames are on the heap, not on the thread's stack.
"""
SCRIPT_REPLY_DEPTH_MAX: Final = 16
"""Nesting depth of the arrays in a script's reply."""
TRANSACTION_STEPS_PER_ENTRY: Final = 16_384
"""Steps of all queries and transactions in one entry, counting their commands and the keys that they name or
watch: about 100 ms. Further commands get -BUSY. The commands of a single transaction that exceeds this limit
are rejected.
"""
TRANSACTION_STEPS_MAX = 6_000
"""Steps per transaction, from feature level RELEASE_0_3 on: 35 ms, plus up to 15 ms to roll back."""
SCRIPT_STEPS_PER_TRANSACTION_STEP: Final = 40
"""Script steps, including those charged for element changes, that equal one transaction step."""
TRANSACTION_PAGE_STEPS: Final = 1_024
"""Steps charged for a LOCK.LIST or SCAN page inside a transaction."""
TRANSACTION_REPLY_BYTES_MAX: Final = 4 << 20
"""Total reply bytes of one transaction. Its remaining commands are rejected."""
WATCHED_MAX = 65_536
"""Keys whose changes are tracked for WATCH. The least recently watched key is evicted first, which aborts the
transactions that watch it.
"""
MEMORY_LIMIT_BYTES_MAX: Final = 1 << 59
MEMORY_RESERVE_DIVISOR: Final = 10
MEMORY_RESERVE_BYTES_MIN = 1 << 20
"""Commands that keep or free a lock may exceed the memory limit by 10%, and at least by this much. Half of
it must exceed what one LOCK.ACQUIRE, SET or native script can add.
"""
RELEASE_GROWTH_BYTES_MAX = 2048
"""The most that one command may add in the half of the reserve that is for releases, from feature level
RELEASE_0_6 on. It is enough for a short value, or a list with one item, under the longest key.
"""
RELEASE_SIGNAL_TTL_MS_MAX: Final = 600_000
"""The longest TTL of a key that an unlock adds in the last quarter of the reserve. By default, Redisson uses
less than a minute, and python-redis-lock one second.
"""
COMMAND_GROWTH_BYTES_MAX: Final = 8 << 20
"""More than any command except a script or a transaction can add to the memory estimate."""
MEMORY_PRESSURE_PERCENT: Final = 75
REPLY_CACHE_TTL_MS_MIN = 30_000
"""Replaces `REPLY_CACHE_TTL_MS` while the data exceeds this share of the memory limit. Clients retry within
15 s.
"""

# --- commands ------------------------------------------------------------------------------------

KEY_BYTES_MAX: Final = 1024
OWNER_BYTES_MAX: Final = 4096
OWNER_QUOTED_BYTES_MAX: Final = 1024
"""Owners are truncated to this length in error messages."""
SENDER_FIELD_BYTES_MAX: Final = 64
"""User and client names are truncated to this length when they are recorded in a hold."""
REQUEST_BYTES_MAX: Final = 128
REASON_BYTES_MAX: Final = 256
METADATA_PAIRS_MAX: Final = 32
METADATA_KEY_BYTES_MAX: Final = 64
METADATA_VALUE_BYTES_MAX: Final = 256
PATTERN_BYTES_MAX: Final = 1024
TTL_MS_DEFAULT: Final = 30_000
TTL_MS_MAX: Final = 24 * 3600 * 1000
EXPIRY_MS_MAX: Final = INTEGER_MAX - 2**42
"""The longest TTL of a string key. Keeps the deadline within 64 bits at any clock value."""
WAIT_MS_MAX: Final = 600_000
PRIORITY_MIN, PRIORITY_MAX = -1000, 1000
ACQUIRE_ALL_KEYS_MAX: Final = 128
"""Keys in one LOCK.MACQUIRE."""
LIMIT_MAX: Final = 1_000_000
"""Permits of a semaphore."""
WAITERS_LISTED_MAX = 1_000
"""Waiters that LOCK.GET lists, from the head of the queue. It always reports the total count."""
LIST_COUNT_DEFAULT: Final = 100
LIST_COUNT_MAX: Final = 1000
LIST_BYTES_MAX = 1 << 20
"""Reply size of one LOCK.LIST page."""
LIST_EXAMINED_MAX = 10_000
"""Locks that one LOCK.LIST page scans, even if none match."""
LIST_STEPS_MAX = 256 * 1024
"""Glob steps (see `resplock.glob`) for the filters of one LOCK.LIST page: about 10 ms. A typical glob costs
one step per byte, so a page can scan 10,000 keys of 26 bytes.
"""
LCS_CELLS_MAX: Final = 64 * 1024
"""The largest product of the two value lengths that LCS accepts: 5 ms."""
VALUES_BYTES_MAX = 1 << 20
"""Reply size of MGET and KEYS."""
SCAN_COUNT_DEFAULT: Final = 10
SCAN_COUNT_MAX: Final = 1000
"""Keys per SCAN page, regardless of COUNT. `LIST_STEPS_MAX` also applies."""
SCAN_EXAMINED_MAX = 2_000
"""Keys that one SCAN page examines: 2 ms."""
KEYS_EXAMINED_MAX = 50_000
"""KEYS is rejected above this many keys, because it scans all of them without yielding: 50 to 150 ms."""
KEYS_STEPS_MAX = 2 << 20
"""Glob steps (see `resplock.glob`) for one KEYS: about 80 ms."""
CONFIG_PATTERNS_MAX: Final = 64
"""Patterns in one CONFIG GET."""
CONFIG_PATTERNS_BYTES_MAX: Final = 4096
"""Total bytes of the patterns in one CONFIG GET. Compiling takes up to 4 microseconds per byte."""
SLOWLOG_ENTRIES_DEFAULT: Final = 128
SLOWLOG_ENTRIES_MAX: Final = 2_000
"""SLOWLOG entries. Each has at most `SLOWLOG_ARGUMENTS_MAX` arguments of about `SLOWLOG_ARGUMENT_BYTES_MAX`
bytes. Returning all of them takes up to 100 ms.
"""
SLOWLOG_SLOWER_THAN_US_DEFAULT: Final = 10_000
SLOWLOG_ARGUMENTS_MAX: Final = 32
SLOWLOG_ARGUMENT_BYTES_MAX: Final = 128
LATENCY_SAMPLES_MAX: Final = 160
"""LATENCY samples kept per event type, as in Redis."""
FAILED_LOGINS_LOGGED_PER_S: Final = 10
"""Failed logins per second that get their own audit log line. The rest are only counted."""
ACL_LOG_ENTRIES_MAX: Final = 128
"""ACL LOG entries, as in Redis."""
DEBUG_SLEEP_S_MAX: Final = 10
"""The longest DEBUG SLEEP. Short enough that the watchdog does not kill the process."""
CONFIG_INTEGER_MAX: Final = 2**31 - 1
"""The largest number that CONFIG SET accepts, as in Redis."""

USERS_MAX: Final = 1000
USER_NAME_BYTES_MAX: Final = 256
USER_BYTES_MAX: Final = 16 * 1024
"""Size of one user's rules, as ACL LIST shows them."""
USERS_FILE_BYTES_MAX: Final = 1 << 20
"""Size of the users file. This is also the limit of a Kubernetes Secret."""
USERS_FILE_ENTRY_BYTES_MAX: Final = 3 << 20
"""Size of the users file as a log entry, in which each selector lists the commands that scripts may call."""
USERS_FILE_REVISION_MAX: Final = (1 << 53) - 1
"""The highest revision of a users file. Metrics report it as a float."""
USERS_FILE_RETRY_MS: Final = 1000
"""How long a node waits for its users file to be committed before it submits the file again."""

# --- RESP connections ----------------------------------------------------------------------------

ARGUMENTS_MAX = 1024
ARGUMENT_BYTES_MAX = 64 * 1024
ARGUMENTS_UNAUTHENTICATED_MAX: Final = 10
ARGUMENT_BYTES_UNAUTHENTICATED_MAX: Final = 1024
INLINE_BYTES_MAX: Final = 64 * 1024
HEADER_BYTES_MAX: Final = 32
"""The longest `*N` or `$N` line."""
ARGUMENTS_SKIPPED_MAX = 1024 * 1024
"""A command with more than `ARGUMENTS_MAX` arguments, up to this many, is skipped and rejected. A command
with even more closes the connection, as in Redis.
"""
ARGUMENT_BYTES_SKIPPED_MAX = 512 << 20
"""An oversized argument up to this length is skipped and rejected. A longer one closes the connection."""
SLOW_STEPS_INFLIGHT_MAX: Final = 1024
"""Total cost of the slow commands in flight on a node; further ones are queued. A page of keys uses the whole
budget, as does a LOCK.KEEPALIVE of this many holds.
"""
PIPELINE_DEPTH_MAX: Final = 1024
"""Commands awaiting replies per connection. At this limit, the node stops reading the socket."""
PIPELINE_BYTES_MAX: Final = 256 * 1024
"""Bytes of commands after which a connection waits for all its replies before it runs more. Until it is
applied, a command exists in several copies, even if it is then rejected.
"""
QUERY_BUFFER_BYTES_MAX: Final = 256 * 1024
"""Unparsed bytes per connection. At this limit, the node stops reading the socket."""
COMMAND_BYTES_MAX = 1 << 20
"""Size of one command with all its arguments. A larger command is skipped and rejected."""
TRANSACTION_COMMANDS_MAX: Final = 1024
"""Commands that one connection queues between MULTI and EXEC."""
TRANSACTION_SLOW_MAX: Final = 64
"""Commands per transaction that normally get their own log entry, such as LOCK.KEEPALIVE."""
TRANSACTION_BYTES_MAX: Final = 1 << 20
"""Size of a transaction's arguments, counting `TRANSACTION_ARGUMENT_BYTES` extra for each."""
TRANSACTION_ARGUMENT_BYTES: Final = 64
WATCHED_PER_CONNECTION: Final = 1024
"""Keys that one connection may WATCH."""
OUTPUT_BUFFER_BYTES_MAX = 1 << 20
"""Unread reply bytes per client. A client above this limit is disconnected; see `UNREAD_MS_MAX`."""
PUBSUB_BUFFER_BYTES_MAX = 32 << 20
"""Unread message bytes after which a subscriber is disconnected, as in Redis. The limit is high because a
burst of events is written in full before the client can read any of it.
"""
OUTPUT_PAUSE_BYTES: Final = 64 * 1024
"""Unread reply bytes at which the node stops reading a client's commands."""
CLIENTS_MAX: Final = 10_000
CLIENTS_BYTES_MAX = 256 << 20
"""Total memory for all client connections. Above this, the largest consumers are disconnected."""
DESCRIPTORS_RESERVED: Final = 128
"""File descriptors that clients cannot use, so that the log can always open its files."""
LISTEN_BACKLOG: Final = 65_535
"""Connections waiting to be accepted, for example after a failover. The kernel caps this at
`net.core.somaxconn`, and older kernels support no higher value.
"""
CLIENTS_MS_PER_TURN: Final = 20
"""Time per turn for serving clients. After that, expensive requests wait for the next turn."""
ACCEPTED_PER_TURN: Final = 16
"""Client connections accepted per turn."""
TLS_MS_PER_TURN: Final = 5
"""Time per turn for the TLS handshakes on one port."""
TLS_HANDSHAKE_S_MAX: Final = 30
"""Timeout for a client's TLS handshake."""
TLS_PENDING_BYTES_MAX = 64 << 20
"""Buffered bytes per port for TLS handshakes that are waiting to be processed."""
CHANNEL_BYTES_MAX: Final = KEY_BYTES_MAX + 64
"""Length of a channel name: a lock's key plus a prefix."""
SUBSCRIPTIONS_MAX = 4096
"""Channel and pattern subscriptions per connection."""
PATTERN_SUBSCRIPTIONS_MAX = 64
"""Pattern subscriptions per connection. Every message is matched against all of them."""
CHANNELS_MAX = 100_000
"""Distinct channels with subscribers per node."""
OWNERS_WATCHED_MAX = 256
"""Owners that one connection may watch for lost locks."""
OWNERS_WATCHED_ON_NODE_MAX = 32_768
"""Distinct watched owners per node."""
EVENTS_PER_TURN = 512
"""Events published per turn. The rest wait for the next turn."""
EVENT_BYTES_PER_TURN = 4 << 20
"""Event bytes sent to all subscribers per turn. The remaining events wait for the next turn."""
EVENT_STEPS_PER_TURN = 128 * 1024
"""Glob steps (see `resplock.glob`) per turn for matching events to patterns: about 5 ms."""
EVENTS_QUEUED_MAX = 250_000
"""Events waiting to be published. Above this, event subscribers are disconnected."""
PATTERNS_MAX = 1024
"""Distinct patterns with subscribers per node."""
CHANNELS_BYTES_MAX = 1 << 20
"""The reply to PUBSUB CHANNELS is truncated to this size."""
PARTIAL_COMMAND_MS_MAX = 10_000
"""Timeout for a client to finish sending a partial command."""
UNREAD_MS_MAX = 10_000
"""How long a client may read nothing while it has more than `OUTPUT_BUFFER_BYTES_MAX` of unread replies, or
has any unread reply and no more commands.
"""
CLOCK_SKEW_WARNING_MS: Final = 1_000
"""The wall clock skew between two nodes that triggers a warning. Locks do not depend on wall clocks, but
expiry times in Unix time, as with EXPIREAT, shift by the skew when the leader changes.
"""
WARNING_INTERVAL_MS: Final = 60_000
"""Minimum interval between log messages about the same kind of client problem."""
LINGER_MS_MAX: Final = 2_000
"""How long a client's input is still read and discarded after a protocol error reply."""
UNAUTHENTICATED_MS_MAX = 5_000
"""Timeout for a connection to authenticate, if a password is required and it has sent data."""
PROPOSALS_QUEUED_MAX: Final = 100_000
"""Commands waiting to be proposed. Further commands get -BUSY."""

# --- Raft ----------------------------------------------------------------------------------------

BATCH_COMMANDS_MAX: Final = 4096
"""Commands per log entry."""
BATCH_BYTES_MAX = 4 << 20
"""Approximate size limit of one entry's commands."""
APPEND_BYTES_MAX: Final = 4 << 20
"""Bytes of entries in one AppendEntries message. A single larger entry is sent alone."""
INFLIGHT_BYTES_MAX: Final = 16 << 20
"""Unacknowledged entry bytes in flight to one follower."""
INFLIGHT_MESSAGES_MAX: Final = 256
QUORUM_ONLY_CLIENTS_MAX: Final = 256
"""With at most this many clients in a turn, the leader sends entries immediately only to a quorum. Measured
with three nodes on two cores: 35% more throughput with 1 connection, 17% with 16, and 2% to 12% with 64 to
256. The deferred follower also does less work.
"""
BATCH_COMMANDS_TARGET: Final = 96
"""The leader proposes a batch of this size without waiting for earlier entries to commit. With more
connections than this, it processes one batch while its followers sync another (2% to 7% more throughput with
256 connections).
"""
SLOW_COMMIT_MS: Final = 2
SLOW_COMMITS: Final = 16
"""After this many consecutive commits take `SLOW_COMMIT_MS` or more (distant nodes or slow disks), the leader
batches for at most 1 ms. Waiting for earlier entries to commit could double the latency.
"""
APPLIED_PER_TURN = 500
"""Commands applied per turn: 5 ms of work. A single entry may exceed this, up to `BATCH_COMMANDS_MAX`."""
APPLY_MS_PER_TURN = 20
"""Time per turn for applying entries, checked after each entry. A LOCK.KEEPALIVE or one entry's scripts can
take up to 100 ms.
"""
INCREMENTAL_APPLY_MS_PER_TURN: Final = 5
"""Replaces `APPLY_MS_PER_TURN` while an entry is applied in pieces. Other clients wait this long per turn."""
IDLE_SLEEP_MS_MAX: Final = 250
"""The longest that an idle node sleeps before it checks its timers."""
APPLY_LAG_MAX = 10_000
"""The apply lag, in commands, up to which a node still serves from its state: about 100 ms of work."""
SNAPSHOT_COMMANDS_MIN = 100_000
"""By default, a snapshot is taken after this many commands, or more for a large state; see
`SnapshotManager.is_due`. Replaying them at startup takes 1 to 2 s. Snapshotting a record costs 20% of
replaying a command.
"""
SNAPSHOT_LOG_BYTES_MIN = 256 << 20
"""A snapshot is taken after this many log bytes, or the size of the last snapshot if that is more."""
LOG_RETENTION_FACTOR: Final = 4
"""How much log a leader retains for lagging members, as a multiple of the snapshot byte threshold."""
REPLAY_MS_MAX: Final = 5_000
"""A snapshot is taken after this much apply time, or five times the duration of the last snapshot if that is
more. This bounds the replay at startup, where even a few scripts on large keys can be slow.
"""
TIMESTAMP_LOG_INTERVAL_MS: Final = 5_000
"""Maximum interval between logged timestamps while any deadline is pending."""
REJECTIONS_LOG_INTERVAL_MS: Final = 1_000
"""Minimum interval for logging the count of attempts that were rejected without a log entry."""
DRY_RUN_ALWAYS_BATCH_MAX: Final = 16
"""Batches up to this size are always searched for attempts to reject without a log entry; larger batches only
under contention. With many clients, the search costs about 3% of a lock cycle.
"""
CONTENDED_MS: Final = 3 * REJECTIONS_LOG_INTERVAL_MS
"""How long after the last rejected attempt the workload counts as contended."""
UNIX_OFFSET_DRIFT_MS: Final = 1_000
"""A new Unix time offset is logged when the logged one is off by this much."""
CLOCK_SLEW_INTERVAL_MS: Final = 2_000
"""When the clock of TIME lags Unix time, it catches up by 1 ms per this interval: 0.05%, NTP's usual slew
rate. Locks that compare deadlines with TIME expire early by at most that fraction.
"""
ELECTION_TIMEOUT_MS_DEFAULT: Final = 500
LEADER_PRIORITY_DEFAULT: Final = 1
LEADER_PRIORITY_MAX: Final = 1_000
LEADER_PROBATION_MS = 10_000
"""How long a voter with a higher priority must be healthy and caught up before the leader hands over."""
LEADER_PROBATION_MS_MIN = 500
"""The same for a leader with priority 0."""
LEADER_PROBATION_MS_MAX = 600_000
"""The limit up to which the probation doubles after each failed handover or short tenure."""
LEADER_TENURE_MS_MIN: Final = 300_000
"""A node that loses leadership sooner than this has had a short tenure."""
LEADER_BACKOFF_RESET_MS: Final = 3_600_000
"""After this long without a failed handover or short tenure, a node's probation is back to normal."""
LEADER_PIN_MS = 300_000
"""How long priorities are ignored after an operator has transferred leadership."""
MEMBERSHIP_CHANGE_MS_MAX: Final = 10_000
"""Timeout for the leader to complete a membership change."""
PROMOTION_LAG_MAX: Final = 10_000
"""How many committed commands a learner may lack when it is promoted. Commits can stall until it has them."""
AUTO_JOIN_INTERVAL_MS: Final = 500
"""Pause between two rounds of --auto-join, each of which rereads --cluster-file and may probe other nodes."""
NODE_GONE_MS = 3_000
"""After this long without a connection or reply from a node, the leader disconnects that node's clients in
the state machine. A node that has no leader or is stalled for this long closes its connections that have
ONCLOSE holds. This exceeds the time to detect a broken connection (`PEER_UNACKED_MS_MAX`) and reconnect.
"""
CONSISTENCY_CHECK_INTERVAL_MS: Final = 600_000
"""Interval between replica consistency checks. A check costs each node 2 s of CPU time per million keys."""
CONSISTENCY_CHECK_DELAY_MS: Final = 30_000
"""Delay of the consistency check after an election or a node's start."""
CONSISTENCY_CHECK_LEAD_MS = 1_000
"""How far in the future the leader schedules a consistency check, so that all nodes learn of it in time."""
CONSISTENCY_CHECK_TIMEOUT_MS: Final = 300_000
"""Timeout for the nodes' replies to a consistency check."""
DIGEST_SLICE_MS: Final = 1
"""Time per turn for hashing the state during a consistency check."""
DIGEST_PAUSE_MS: Final = 5
"""Pause between two hashing slices. A million keys take 12 s."""
DIVERGED_BUCKETS_MAX: Final = 64
"""Mismatching hash buckets whose keys are listed, to find the keys that have diverged."""
DIVERGED_KEYS_MAX: Final = 100
"""Diverged keys that a consistency check reports by name."""
DIGEST_KEYS_BYTES_MAX = 1 << 20
"""Bytes of key names that a node lists, to find the keys that have diverged."""
RESYNC_COOLDOWN_MS = 24 * 3600 * 1000
"""A node that diverges again within this time after a resync is only reported, not resynced, because the node
itself is faulty.
"""
MEMORY_DEFERRED_BYTES_MAX: Final = 1 << 20
MEMORY_DEFERRED_COMMANDS_MAX = 32
"""A new cluster logs its default memory limits once it has this much data, or more unapplied commands."""
DIFF_KEYS_MAX = 10_000
DIFF_BYTES_MAX = 64 << 20
"""Limits on the diverged keys (count and bytes) for which a node saves both versions when it resyncs."""
DIFF_FILES_MAX: Final = 5
"""Files of diverged keys that a node keeps."""
APPLY_ERROR_CHARACTERS_MAX: Final = 500
"""An apply error's text is truncated to this length when it is sent to peers."""
REBUILD_SLICE_MS: Final = 5
"""Time per turn for rebuilding the state machine after an apply error."""
RESYNC_REQUEST_INTERVAL_MS: Final = 1_000
"""Interval at which a node repeats its resync request."""
RESYNC_TIMEOUT_MS: Final = 300_000
"""How long a diverged node suspends applying entries while it waits for a resync."""
DISCONNECTS_PER_COMMAND: Final = 1024
"""Clients per `Disconnect` operation."""
UNDELIVERED_PER_ENTRY: Final = 256
"""`RevokeUndelivered` operations per entry."""
UNDELIVERED_BYTES_PER_ENTRY: Final = 1 << 20
"""Bytes of lock names and owners in the `RevokeUndelivered` operations of one entry."""
ITEMS_PER_REPORT: Final = 1024
"""Tickets in each field of one `ReportDeliveries` operation."""
ITEM_REPORT_INTERVAL_MS: Final = 1_000
"""Interval at which a node reports delivered blocking-pop items, so the state machine can forget them."""
DISCONNECTS_QUEUED_MAX: Final = 100_000
"""Client disconnects waiting to be logged while there is no leader. Above this, commands that would tie more
connections to the state machine get -BUSY.
"""
FORWARDED_COMMANDS_MAX: Final = 2048
"""The usual limit on commands per forwarded message. It keeps their answers within `PEER_COMMANDS_BYTES_MAX`:
an answer has at most a name and an owner, or counts toward `ANSWER_BYTES_PER_ENTRY`.
"""
FORWARD_TIMEOUT_MS: Final = 10_000
"""Timeout for the leader's reply to a follower, while both nodes appear healthy."""
OVERDUE_LOCKS_PER_ENTRY: Final = 4096
"""Overdue locks, found by queries, that the leader expires in one entry: up to 40 ms of work, and 4 MB of
names, which fit in a message. The rest expire normally, `EXPIRATIONS_PER_ENTRY` at a time.
"""
READS_FORWARDED_MAX: Final = 12
"""Queries per forwarded message. Each query can be as large as `COMMAND_BYTES_MAX`, and its answer as
`LIST_BYTES_MAX` or `VALUES_BYTES_MAX`.
"""
HEARTBEATS_PER_ELECTION_TIMEOUT: Final = 10
EARLY_VOTE_JITTER_MS: Final = 30
"""The longest random delay before an early election, after the connection to the leader breaks."""
EARLY_VOTES_MAX: Final = 4
"""Early elections that a follower starts until it finds a leader. After that, it uses election timeouts."""
DEGRADED_CAMPAIGN_TIMEOUTS: Final = 5
"""Election timeouts without a leader after which a node with an unusable state machine campaigns."""
TOMBSTONES_MAX: Final = 256
"""Removed servers that a configuration records. The oldest is dropped first."""
CLOCK_DRIFT_PERCENT: Final = 10
"""How much faster one server's clock may run than another's. Only the leader lease depends on this.
NTP-disciplined clocks differ by 0.1%.
"""

# --- peer connections ----------------------------------------------------------------------------

PEER_HANDSHAKE_BYTES_MAX: Final = 32 * 1024
"""Size of the handshake frame on a peer connection, in each direction."""
PEER_HANDSHAKE_TIMEOUT_MS = 2_000
"""Timeout for a connection's handshake, and for a peer session to establish all its connections."""
PEER_CONNECT_MS_MAX: Final = 1_000
PEER_BACKOFF_MS_MIN, PEER_BACKOFF_MS_MAX = 20, 1_000
"""Range of the reconnect delay, which uses exponential backoff with jitter."""
PEER_STABLE_SESSION_MS: Final = 1_000
"""A peer session that ends sooner than this counts as a failed attempt."""
PEER_PARTIAL_MS_MAX: Final = 10_000
"""Timeout for a peer to finish sending a partial frame."""
PEER_UNACKED_MS_MAX: Final = 2_000
"""A connection counts as broken if the peer's kernel acknowledges no sent data for this long."""
PEER_PENDING_HANDSHAKES_MAX: Final = 32
"""Accepted peer connections that await their handshake. The oldest is closed to admit a new one."""
PEER_NON_MEMBERS_MAX = 16
"""Connected servers that are not cluster members, such as nodes that are about to be added."""
PEERS_QUERIED_MAX: Final = 64
"""Nodes that are queried to identify an unknown server; enough for the largest expected cluster."""
PEER_QUERY_INTERVAL_MS: Final = 1_000
"""Delay before querying the nodes again about a server that none of them knew."""
PEER_UNSENT_BYTES_MAX = 2 * INFLIGHT_BYTES_MAX
"""Unsent bytes per peer connection. Exceeds the in-flight window of a correct peer."""
PEER_COMMANDS_BYTES_MAX = 24 << 20
"""Size of a frame with forwarded commands or their answers."""
SNAPSHOT_PART_BYTES: Final = 256 * 1024
"""Snapshot bytes per RAFT.READ reply. Reading them takes less than 1 ms."""
FANOUT_TIMEOUT_MS: Final = 500
"""How long a command about the clients of all nodes waits for the other nodes' replies."""
HISTORY_SAMPLE_RATE_DEFAULT: Final = 10
HISTORY_SAMPLE_RATE_MAX: Final = 10_000
"""Normal releases per second that the lock history keeps, and as many waits."""
HISTORY_QUERIES_MAX: Final = 8
"""Concurrent LOCK.HISTORY and LOCK.WAITS commands per node. Further ones get BUSY."""
HISTORY_SCAN_MS = 300
"""How long a node searches its history for one page."""
HISTORY_STATEMENT_MS = 600
"""A search or ranking that is still running after this time is interrupted."""
HISTORY_ANSWER_MS = 3_000
"""How long a history query waits for a node's file, including the time in its queue."""
HISTORY_OPEN_CLOSE_MS = 2_000
"""How long startup and shutdown wait for the history file."""
HISTORY_QUEUED_BYTES_MAX = 32 << 20
"""While this much memory waits for the history file, further records are dropped."""
HTTP_REQUEST_BYTES_MAX: Final = 16 << 10
"""Size of a request to the monitoring port."""
HTTP_CONNECTIONS_MAX = 64
"""Concurrent connections to the monitoring port. Further connections are closed."""
HTTP_MS_MAX = 10_000
"""Lifetime of a connection to the monitoring port, which serves a single request."""
PEER_REMOVAL_GRACE_MS: Final = 2_000
"""How long connections to a removed server stay open, so that it can learn of its removal."""
PEER_WARNINGS_MAX: Final = 256
"""Distinct pairs of problem kind and peer that are counted separately in the log."""

SNAPSHOT_CHUNK_BYTES_MAX = 256 * 1024
"""Snapshot bytes per message between nodes."""
SNAPSHOT_WINDOW_BYTES: Final = 8 * SNAPSHOT_CHUNK_BYTES_MAX
"""Unacknowledged snapshot bytes in flight."""
SNAPSHOT_ACK_TIMEOUT_MS: Final = 10_000
"""A snapshot transfer is retried after this long without an acknowledgment."""
SNAPSHOT_FINISH_MS_MAX: Final = 300_000
"""Timeout for the receiver to verify and load a complete snapshot."""
SNAPSHOT_ATTEMPTS_MAX = 4
"""A snapshot transfer fails after this many consecutive attempts without progress."""

# --- the process ---------------------------------------------------------------------------------

HOLDS_INDEXED_MIN = 32
"""The number of holds, or cooldown holds, from which a lock uses a `HoldIndex`. Affects only performance."""
HOLDS_PER_BLOCK = 64
"""Holds per block of a `HoldIndex`. An update copies one block and the list of blocks, so the square root of
`HOLDERS_PER_LOCK` is fastest.
"""
DEADLINES_PRESORTED_PER_TICK = 4_000
"""Upcoming deadlines that one tick sorts in advance, when more than this are due together: 5 ms of work."""
STALL_FATAL_MS = 20_000
"""The watchdog kills the process if the event loop stalls for this long."""
LOG_LINES_QUEUED_MAX: Final = 1_000
"""Log lines waiting to be written, about 200 bytes each. Further lines are dropped and counted."""
EXIT_FLUSH_TIMEOUT_MS = 500
"""How long an exiting process waits for its log output to be written."""
WATERMARK_SYNC_INTERVAL_MS = 1_000
WATERMARK_FETCH_INTERVAL_MS: Final = 60_000
"""Interval at which a node fetches the acknowledgment watermarks from the leader and persists them."""
SNAPSHOT_SLICE_MS: Final = 2
"""Time per turn for encoding a snapshot."""
