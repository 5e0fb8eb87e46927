"""The limits of the server, with their units.

Pure. There are two kinds:

- Constants of the format: `apply` reads them, so every replica must have the same values. A new value needs a
  new name and the next feature level (see `resplock.levels`).
- Limits of one node: they act before a command is proposed, or on sockets and memory. Some that only one
  module needs are in that module.

Machine code has the final ones in it, which is faster. The others are replaced by tests, in both forms.
"""

from typing import Final

# --- numbers on the wire and on disk -------------------------------------------------------------

INTEGER_MAX: Final = 2**63 - 1
"""The largest integer in any message or record."""
VERSION_MAX: Final = 2**53 - 1
"""The largest fencing version: clients whose only numbers are doubles can still represent it exactly."""
VERSIONS_SKIPPED: Final = 1_000_000_000
"""The least number of versions that a restored cluster skips, because the lost one may have granted them. It
could grant so many in ten hours."""
RESTORE_CLOCK_BEHIND_MS_MAX: Final = 60_000
"""How far a machine's clock may be behind the newest time in the data that it restores, because machines'
clocks differ."""

# --- constants of the format: apply reads them ---------------------------------------------------

DATABASES: Final = 16
ENDS_PER_ENTRY = 1_000
"""Ends that one entry carries out, through expiry and disconnected clients: 3 to 10 ms of work. Commands
first end what is overdue on their own keys."""
PLACE_END_COST: Final = 8
"""The end of a place, or of a hold that was tied to a connection, counts as so many of those."""
HOLDS_TIED_PER_CLIENT = 10_000
"""Holds with ONCLOSE RELEASE of one connection. Beyond that, more are answered -BUSY."""
KEEPALIVE_HOLDS_MAX = 20_000
"""Holds that one KEEPALIVE may renew within a transaction; at the first two feature levels, anywhere. An
owner with more is refused. 0.1 s of work."""
ELEMENTS_MAX = 10_000
"""The elements of one key: fields of a hash, members of a set."""
COLLECTION_BYTES_MAX = 1 << 20
"""The bytes of all elements of one key."""
COMBINED_ELEMENTS_MAX = 30_000
"""The elements of all keys that one command combines, such as ZUNION."""
SORT_LOOKED_AT_MAX: Final = 20_000
"""The keys that BY and GET of one SORT look at: 30 ms."""
KEEPALIVE_PIECE = 1_000
"""A KEEPALIVE pauses for other work after so many holds: 2 to 5 ms."""
OPERATIONS_PIECE = 256
"""An entry pauses for other work after so many commands. Places in queues take up to 0.1 ms each."""
SCRIPT_STEPS_PIECE: Final = 10_000
"""An entry also pauses after so many steps of its scripts: 2 ms."""
REQUEST_REMEMBERED_MS = 600_000
"""How long the reply to a REQUEST id is remembered, on the replicated clock."""
REQUESTS_PER_OWNER = 128
"""REQUEST ids that are remembered for one owner. The oldest is forgotten first."""
REQUESTS_MAX = 400_000
"""REQUEST ids that are remembered for all owners together, about 0.7 kB each. Lost replies are asked for
again within 15 s. That is enough for 26,000 grants per second, more than three nodes have reached without
pipelining."""
HOLD_MEANS_MAX = 65_536
"""Locks that have a mean hold time of their own. The oldest entry is dropped first."""
WAITERS_PER_LOCK = 10_000
"""Places in the queue of one lock. Beyond that, new ones are answered -QUEUEFULL."""
WAITERS_MAX = 100_000
"""Places in all queues together, about 1 kB each. Beyond that, new ones are answered -BUSY."""
HOLDERS_PER_LOCK = 4096
"""Holds of one shared lock or semaphore. Beyond that, requests wait, or are rejected with `max_holders`."""
DEADLOCK_STEPS_MAX = 256
"""Steps from owner to owner in the search for a cycle: half a millisecond, and only if somebody may be
waiting for the owner."""
WAITER_GRACE_MS = 10_000
"""How long after its connection ended a waiter with a REQUEST may ask again and keep its place."""
KEYS_PER_ENTRY = 10_000
"""Keys of all commands in one entry that may name several: about 0.1 s of work. Beyond that, the other
commands are answered -BUSY."""
ANSWER_BYTES_PER_ENTRY: Final = 4 << 20
"""Bytes of values and of scripts' replies that answer the commands of one entry. Beyond that, the other
commands are answered -BUSY. So the answers to one message of forwarded commands fit into one message."""
SLOTS: Final = 16384
"""Hash slots, as in Redis Cluster."""
SCRIPT_SOURCE_BYTES_MAX: Final = 16 * 1024
"""The longest script, including comments."""
SCRIPT_TOKENS_MAX: Final = 1_000
"""Names, operators and literals of one script. Each takes up to 6 microseconds to compile. The longest script
of a lock library has 450."""
SCRIPT_TOKEN_STEPS: Final = 25
"""Steps that compiling one token counts for."""
SCRIPT_STEPS_MAX: Final = 20_000
"""Steps of one run. A step is a node of the syntax tree and takes at most 0.25 microseconds, so the most
expensive script blocks the event loop for 5 ms. A lock library's script takes 150 steps."""
SCRIPT_KEY_STEPS: Final = 150
"""Additional steps for each key that the script is given, enough for two commands on each. Otherwise it could
stop halfway, and leave locks behind. With a thousand keys these commands take 15 to 30 ms, and the most
expensive script about 45."""
SCRIPT_ELEMENT_STEPS: Final = 200
"""Additional steps for each element of the declared keys."""
SCRIPT_OTHER_KEYS_MAX: Final = 10_000
"""Keys that a script may use without declaring them."""
SCRIPT_STEPS_IN_ALL_MAX: Final = 200_000
"""Steps of one run, whatever its keys: 40 ms, and up to 10 more to undo them. It counts from feature level
RELEASE_0_3 on."""
SCRIPT_CHANGE_STEPS: Final = 4
"""Steps that each element counts for that a command adds or changes, likewise."""
SCRIPT_REMOVAL_STEPS: Final = 10
"""The same for each that it removes, since putting it back takes about as long."""
SCRIPT_RANKED_PER_STEP: Final = 250
"""A score that it sets counts for one more step for so many members of the sorted set: they are moved."""
SCRIPT_COMBINED_STEPS: Final = 30
"""Steps for each key, or 4 elements, of commands that combine, copy or sort, likewise."""
SCRIPT_SEARCHED_PER_STEP: Final = 4
"""Elements that a command such as LREM may go through for each step, likewise."""
SCRIPT_MESSAGES_MAX: Final = 1_000
"""Messages that a script may publish."""
SCRIPT_STEPS_TRIED: Final = 40_000
"""Steps of scripts in one turn, about 10 ms, to find out whether they change anything. The other scripts are
logged."""
SCRIPT_STEPS_PER_ENTRY: Final = 500_000
"""Steps of all scripts in one entry of the log, about 100 ms. Beyond that, the other scripts are answered
-BUSY."""
SCRIPTS_MAX: Final = 1_000
"""Known scripts. The least recently used one is forgotten first."""
SCRIPTS_BYTES_MAX: Final = 512 * 1024
"""Bytes of their sources together. The compiled programs take up to 300 times as much memory."""
LIBRARIES_MAX: Final = 100
"""Libraries of functions. Each may be as long as a script."""
LIBRARY_TOLD_BYTES_MAX: Final = 8 * 1024
"""Names and descriptions of a library's functions, plus 64 bytes for each function: all that FUNCTION LIST
shows, except for the code."""
SCRIPT_NATIVE_STEPS: Final = 20
"""Steps that a script without interpreter counts for."""
SCRIPT_CALL_STEPS: Final = 20
"""Steps that one redis.call counts for."""
SCRIPT_WORD_STEPS: Final = 7
"""Steps that each of its arguments counts for, because a command may do some work for each."""
SCRIPT_CATCH_STEPS: Final = 10
"""Steps that catching an error counts for."""
SCRIPT_UNWOUND_STEPS: Final = 2
"""Additional steps for each node, as SCRIPT_FRAMES_MAX counts them, between where the error was raised and
where it is caught."""
SCRIPT_BYTES_PER_STEP: Final = 256
"""Bytes that a library call may read, or elements that it may move, for each step."""
SCRIPT_BYTES_COMPARED_PER_STEP: Final = 8192
"""Bytes of strings that may be compared for each step."""
SCRIPT_BYTES_MAX: Final = 1 << 20
"""Bytes of all strings and tables that one run creates, even if it does not keep them."""
SCRIPT_REWRITTEN_BYTES_MAX: Final = 4 << 20
"""Bytes of the values that one run makes from others with APPEND and SETRANGE: 5 ms."""
SCRIPT_STRING_BYTES_MAX: Final = 64 * 1024
"""The longest string that a script creates. No value and no argument is longer."""
SCRIPT_REPLY_BYTES_MAX: Final = 128 * 1024
"""Bytes of a script's reply, plus 16 for each element."""
SCRIPT_ELEMENT_BYTES: Final = 32
"""Bytes that storing an element in a table counts for."""
SCRIPT_VALUES_MAX: Final = 8_000
"""Values that one call may return, as in Lua."""
SCRIPT_NESTING_MAX: Final = 60
"""Levels of the syntax tree. Together with SCRIPT_FRAMES_MAX this keeps scripts far from the end of Python's
stack, so that it makes no difference how deep the call of `apply` was."""
SCRIPT_FRAMES_MAX: Final = 2_000
"""How deep calls may nest, in nodes of the syntax tree: about 10 for each call of a Lua function."""
SCRIPT_STACK_FRAMES: Final = 3 * SCRIPT_FRAMES_MAX + 1_000
"""Frames of the Python stack that is made for scripts. Each node takes up to 3 frames, and the callers of
`apply` have some, too. They are on the heap, not on the stack of a thread."""
SCRIPT_REPLY_DEPTH_MAX: Final = 16
"""How deep the arrays of a reply may nest."""
TRANSACTION_STEPS_PER_ENTRY: Final = 16_384
"""Steps of the queries and the transactions in one entry, about 100 ms: their commands, and the keys that
these name and watch. Beyond that, the others are answered -BUSY. Commands of a single transaction that takes
more are refused."""
TRANSACTION_STEPS_MAX = 6_000
"""Steps of one transaction, from feature level RELEASE_0_3 on: 35 ms, and up to 15 more to undo them."""
TRANSACTION_STEP_IN_SCRIPT_STEPS: Final = 40
"""So many steps of scripts, or for changes of elements, take as long as a step of a transaction."""
TRANSACTION_PAGE_STEPS: Final = 1_024
"""Steps that a page of LOCK.LIST or SCAN counts for within a transaction."""
TRANSACTION_REPLY_BYTES_MAX: Final = 4 << 20
"""Bytes of the replies within one transaction. Beyond that, its other commands are refused."""
WATCHED_MAX = 65_536
"""Keys whose changes are counted for WATCH. The least recently watched one is forgotten first, and the
transactions that rely on it are aborted."""

# --- commands ------------------------------------------------------------------------------------

KEY_BYTES_MAX: Final = 1024
OWNER_BYTES_MAX: Final = 4096
OWNER_QUOTED_BYTES_MAX: Final = 1024
"""Bytes of an owner that error texts show."""
SENDER_WORD_BYTES_MAX: Final = 64
"""Bytes of a user's or a client's name that a hold shows."""
REQUEST_BYTES_MAX: Final = 128
REASON_BYTES_MAX: Final = 256
METADATA_PAIRS_MAX: Final = 32
METADATA_KEY_BYTES_MAX: Final = 64
METADATA_VALUE_BYTES_MAX: Final = 256
PATTERN_BYTES_MAX: Final = 1024
TTL_MS_DEFAULT: Final = 30_000
TTL_MS_MAX: Final = 24 * 3600 * 1000
EXPIRY_MS_MAX: Final = INTEGER_MAX - 2**42
"""The longest TTL of a string key. The deadline stays within 64-bit integers, whatever the clock says."""
WAIT_MS_MAX: Final = 600_000
PRIORITY_MIN, PRIORITY_MAX = -1000, 1000
ACQUIRE_ALL_KEYS_MAX: Final = 128
"""Keys in one LOCK.MACQUIRE."""
LIMIT_MAX: Final = 1_000_000
"""Permits of a semaphore."""
WAITERS_LISTED_MAX = 1_000
"""Waiters that LOCK.GET lists, from the front. It always shows their number."""
LIST_COUNT_DEFAULT: Final = 100
LIST_COUNT_MAX: Final = 1000
LIST_BYTES_MAX = 1 << 20
"""The longest reply of one LOCK.LIST page."""
LIST_LOOKED_AT_MAX = 10_000
"""Locks that one LOCK.LIST page looks at, even if none matches."""
LIST_STEPS_MAX = 256 * 1024
"""Steps of the filters for one LOCK.LIST page (see `resplock.glob`): about 10 ms. With a usual glob a step is
a byte, so that 10,000 locks with keys of 26 bytes fit into a page."""
COMPARED_MAX: Final = 64 * 1024
"""The largest product of the lengths of two values that LCS compares: 5 ms."""
VALUES_BYTES_MAX = 1 << 20
"""The longest reply of MGET and KEYS."""
SCAN_COUNT_DEFAULT: Final = 10
SCAN_COUNT_MAX: Final = 1000
"""Keys on one page of SCAN, whatever its COUNT. LIST_STEPS_MAX applies, too."""
SCAN_LOOKED_AT_MAX = 2_000
"""Locks that one page of SCAN looks at: 2 ms."""
KEYS_LOOKED_AT_MAX = 50_000
"""Locks in the table for which KEYS is still allowed: it looks at all of them at once, in 50 to 150 ms."""
KEYS_STEPS_MAX = 2 << 20
"""Steps of the pattern of KEYS (see `resplock.glob`): about 80 ms."""
CONFIG_PATTERNS_MAX: Final = 64
"""Patterns in one CONFIG GET."""
CONFIG_PATTERNS_BYTES_MAX: Final = 4096
"""Their bytes together. The slowest take 4 microseconds each to compile."""
SLOWLOG_ENTRIES_DEFAULT: Final = 128
SLOWLOG_ENTRIES_MAX: Final = 2_000
"""Entries of SLOWLOG. Each has at most SLOWLOG_WORDS_MAX words of about SLOWLOG_WORD_BYTES_MAX bytes.
Returning all of them takes up to 0.1 s."""
SLOWLOG_SLOWER_THAN_US_DEFAULT: Final = 10_000
SLOWLOG_WORDS_MAX: Final = 32
SLOWLOG_WORD_BYTES_MAX: Final = 128
LATENCY_SAMPLES_MAX: Final = 160
"""Samples of each kind of event, as in Redis."""
FAILED_LOGINS_LOGGED_PER_S: Final = 10
"""Failed logins that have a line of their own in the audit trail. Others are only counted."""
DENIALS_MAX: Final = 128
"""Entries of ACL LOG, as in Redis."""
DEBUG_SLEEP_S_MAX: Final = 10
"""How long DEBUG SLEEP may stop a node: not long enough for the watchdog to end the process."""
CONFIG_INTEGER_MAX: Final = 2**31 - 1
"""The largest number that CONFIG SET takes, as in Redis."""

USERS_MAX: Final = 1000
USER_NAME_BYTES_MAX: Final = 256
USER_BYTES_MAX: Final = 16 * 1024
"""Bytes of the rules of one user, as ACL LIST shows them."""

# --- RESP connections ----------------------------------------------------------------------------

ARGUMENTS_MAX = 1024
ARGUMENT_BYTES_MAX = 64 * 1024
ARGUMENTS_UNAUTHENTICATED_MAX: Final = 10
ARGUMENT_BYTES_UNAUTHENTICATED_MAX: Final = 1024
INLINE_BYTES_MAX: Final = 64 * 1024
HEADER_BYTES_MAX: Final = 32
"""The longest `*N` or `$N` line."""
ARGUMENTS_SKIPPED_MAX = 1024 * 1024
"""Arguments of a command that is skipped and refused because it has more than ARGUMENTS_MAX. A command with
more than this ends the connection, as in Redis."""
ARGUMENT_BYTES_SKIPPED_MAX = 512 << 20
"""The same for the length of an argument."""
SLOW_STEPS_TOGETHER: Final = 1024
"""Steps that the slow commands of all clients may have running on a node; further ones queue. A page of keys
takes this many steps, and so does a KEEPALIVE of this many holds."""
PIPELINE_DEPTH_MAX: Final = 1024
"""Commands of one connection that may wait for their replies. Beyond that, its socket is not read."""
QUERY_BUFFER_BYTES_MAX: Final = 256 * 1024
"""Bytes of one connection that may wait to be parsed. Beyond that, its socket is not read."""
COMMAND_BYTES_MAX = 1 << 20
"""The longest single command, with all its arguments. A longer one is skipped and refused."""
TRANSACTION_COMMANDS_MAX: Final = 1024
"""Commands that one connection queues between MULTI and EXEC."""
TRANSACTION_SLOW_MAX: Final = 64
"""Commands among them that usually have an entry of their own, such as LOCK.KEEPALIVE."""
TRANSACTION_BYTES_MAX: Final = 1 << 20
"""Bytes of their arguments, plus TRANSACTION_ARGUMENT_BYTES for each argument."""
TRANSACTION_ARGUMENT_BYTES: Final = 64
WATCHED_PER_CONNECTION: Final = 1024
"""Keys that one connection watches."""
OUTPUT_BUFFER_BYTES_MAX = 1 << 20
"""Replies that a client may leave unread. Beyond that, it is disconnected."""
PUSHED_BYTES_MAX = 32 << 20
"""Messages that a subscriber may leave unread, as in Redis. Beyond that, it is disconnected. Events may come
in bursts, and a burst is sent as a whole before any of it can be read."""
OUTPUT_PAUSE_BYTES: Final = 64 * 1024
"""Replies that a client may leave unread before its next commands are read."""
CLIENTS_MAX: Final = 10_000
CLIENTS_BYTES_MAX = 256 << 20
"""Memory that this process keeps for all clients together. Beyond that, the largest ones are disconnected."""
DESCRIPTORS_RESERVED: Final = 128
"""File descriptors that clients cannot use: without one for its files, the log could not go on."""
LISTEN_BACKLOG: Final = 65_535
"""New connections that wait to be accepted, as after a failover. The system allows `net.core.somaxconn`, and
older ones count no further than this."""
CLIENTS_MS_PER_TURN: Final = 20
"""Time that clients may take of one turn of the event loop. After that, further expensive requests wait for
the next turn."""
ACCEPTED_PER_TURN: Final = 16
"""Clients that may connect in one turn of the event loop."""
TLS_MS_PER_TURN: Final = 5
"""The time that TLS handshakes of one port may take in one turn of the event loop."""
TLS_HANDSHAKE_S_MAX: Final = 30
"""How long a client may take for its TLS handshake."""
TLS_WAITING_BYTES_MAX = 64 << 20
"""The bytes of one port that may wait for handshakes."""
CHANNEL_BYTES_MAX: Final = KEY_BYTES_MAX + 64
"""The longest channel: a lock's key after a prefix."""
SUBSCRIPTIONS_MAX = 4096
"""Channels and patterns of one connection."""
PATTERN_SUBSCRIPTIONS_MAX = 64
"""Patterns of one connection. Each message is compared with all of them."""
CHANNELS_MAX = 100_000
"""Different channels with subscribers on one node."""
OWNERS_WATCHED_MAX = 256
"""Owners that one connection watches."""
OWNERS_WATCHED_ON_NODE_MAX = 32_768
"""Different owners that are watched on one node."""
EVENTS_TOLD_MAX = 512
"""Events that are sent to subscribers in one turn of the event loop. The others wait for the next."""
EVENTS_TOLD_BYTES_MAX = 4 << 20
"""Bytes that one turn sends to all subscribers together before it leaves the other events to the next."""
EVENTS_TOLD_STEPS_MAX = 128 * 1024
"""Steps of matching patterns in one turn, likewise (see `resplock.glob`): about 5 ms."""
EVENTS_QUEUED_MAX = 250_000
"""Events that may wait to be sent. Beyond that, the subscribers of events are disconnected."""
PATTERNS_MAX = 1024
"""Different patterns with subscribers on one node."""
CHANNELS_BYTES_MAX = 1 << 20
"""The longest reply of PUBSUB CHANNELS, which leaves out the rest."""
PARTIAL_COMMAND_MS_MAX = 10_000
"""How long a connection may take to finish a command that it has begun."""
UNREAD_MS_MAX = 10_000
"""How long a client may read nothing while more than OUTPUT_BUFFER_BYTES_MAX of replies wait for it, or while
any reply waits and it has no more commands."""
CLOCKS_APART_MS: Final = 1_000
"""The difference between two nodes' wall clocks from which on they complain. Locks do not depend on it, but
expiries in unix time, such as that of EXPIREAT, move by it when another node leads."""
COMPLAINT_EVERY_MS: Final = 60_000
"""How often each kind of problem with clients is logged at most."""
LINGER_MS_MAX: Final = 2_000
"""How long a client's bytes are still read, and ignored, after it was told that they are wrong."""
UNAUTHENTICATED_MS_MAX = 5_000
"""How long a connection may stay without AUTH if a password is required and it has sent bytes."""
PROPOSALS_QUEUED_MAX: Final = 100_000
"""Commands that may wait to be proposed. Beyond that, new ones are answered -BUSY."""

# --- Raft ----------------------------------------------------------------------------------------

BATCH_COMMANDS_MAX: Final = 4096
"""Commands in one entry."""
BATCH_BYTES_MAX = 4 << 20
"""Bytes of one entry's commands, approximately."""
APPEND_BYTES_MAX: Final = 4 << 20
"""Bytes of entries in one AppendEntries message. A single larger entry is sent alone."""
INFLIGHT_BYTES_MAX: Final = 16 << 20
"""Bytes of entries that are sent to one follower and not acknowledged."""
INFLIGHT_MESSAGES_MAX: Final = 256
FEW_CLIENTS: Final = 256
"""With at most this many clients in a turn, a leader at first sends entries only to a majority. Measured with
three nodes on two cores: 35 % more cycles with 1 connection, 17 % more with 16, 2 to 12 % more with 64 to
256, and less work for the follower that gets them later."""
GATHERED_ENOUGH: Final = 96
"""Commands that a leader proposes at once, even if others are under way. With more connections than that, it
works on some commands while its followers sync others (2 to 7 % more cycles with 256)."""
SLOW_COMMIT_MS: Final = 2
SLOW_COMMITS: Final = 16
"""When so many entries in a row took so long, because nodes are far apart or disks are slow, commands gather
for a millisecond at most. They would otherwise wait for the earlier ones, which can double their latency."""
APPLIED_PER_TURN = 500
"""Commands that are applied in one turn of the event loop: 5 ms of work. A single entry may have
BATCH_COMMANDS_MAX."""
APPLYING_MS_MAX = 20
"""Time for applying in one turn, which ends after the entry that exceeds it. A KEEPALIVE or an entry's
scripts take up to 0.1 s."""
APPLYING_PIECES_MS_MAX: Final = 5
"""The same while an entry is applied in pieces. Other clients wait for so long at each of its turns."""
REST_MS_MAX: Final = 250
"""How often an idle node looks at its clocks."""
BEHIND_MAX = 10_000
"""Commands that a node may still have to apply while it answers from its table: about 0.1 s of work."""
SNAPSHOT_COMMANDS_MIN = 100_000
"""Commands after which a snapshot is taken, unless the setting says otherwise; or as many as the table has
records, if that is more. A start applies them again in 1 to 2 seconds, and a record costs a snapshot a fifth
of that."""
SNAPSHOT_LOG_BYTES_MIN = 256 << 20
"""Bytes of commands after which a snapshot is taken, or as many as the last snapshot had, if that is more."""
LOG_KEPT_SNAPSHOTS: Final = 4
"""How much of the log a leader keeps for members that are behind: so many times the bytes after which it
takes a snapshot."""
REPLAY_MS_MAX: Final = 5_000
"""Time for applying commands after which a snapshot is taken, however few they were: scripts on large keys
can take long, and a start applies them again. Or five times as long as the last snapshot took."""
STAMP_LOGGED_EVERY_MS: Final = 5_000
"""How often the clock is logged at least while there is a deadline."""
REFUSALS_TOLD_EVERY_MS: Final = 1_000
"""How often the number of tries refused without a log entry is logged at most."""
SEARCHED_ALWAYS: Final = 16
"""A batch with more commands is searched for tries to refuse only while tries are being refused. Looking at
each command takes about 3 % of a cycle with many clients."""
CONTENDED_MS: Final = 3 * REFUSALS_TOLD_EVERY_MS
"""How long after the last refusal tries count as being refused."""
UNIX_OFFSET_DRIFT_MS: Final = 1_000
"""The error of the logged offset to unix time at which a new offset is logged."""
CATCH_UP_MS: Final = 2_000
"""How long the clock of TIME takes to catch up by 1 ms when unix time is ahead of it: 0.05 %, as fast as NTP
usually slews a clock. Holds that compare TIME end early by no more than that."""
ELECTION_TIMEOUT_MS_DEFAULT: Final = 500
MEMBERSHIP_CHANGE_MS_MAX: Final = 10_000
"""How long a leader tries to carry out a change of membership before it gives up."""
NODE_GONE_MS = 3_000
"""How long the leader has no connection to a node, or no answer from it, before it disconnects that node's
clients in the lock table. A node that has no leader, or no time to run, for so long closes the connections
that have ONCLOSE holds. It is longer than noticing a broken connection (PEER_UNACKED_MS_MAX) and making a new
one takes."""
COMPARED_EVERY_MS: Final = 600_000
"""How often the leader compares what the nodes hold. Each node takes 2 s of processor time for a million
keys."""
COMPARED_SOON_MS: Final = 30_000
"""How soon it does so after it was elected, or a node has started."""
COMPARED_AHEAD_MS = 1_000
"""How far ahead the moment is for which it asks, so that all nodes hear of it in time."""
COMPARING_MS_MAX: Final = 300_000
"""How long it waits for their answers."""
DIGEST_SLICE_MS: Final = 1
"""How long one turn of the event loop may spend on that."""
DIGEST_PAUSE_MS: Final = 5
"""The time between two such turns: a million keys take 12 s."""
COMPARED_BUCKETS_MAX: Final = 64
"""Groups of keys that are listed to find those in which nodes differ."""
DIFFERING_KEYS_MAX: Final = 100
"""Keys that are named after that."""
COMPARED_KEYS_BYTES_MAX = 1 << 20
"""Bytes of the names that a node lists, so that the keys are found in which nodes differ."""
REPLACED_AGAIN_MS_MIN = 24 * 3600 * 1000
"""A node whose table differs again within this time after it was replaced is only reported, because something
is wrong with the node."""
DIFFERENCES_MAX = 10_000
DIFFERENCES_BYTES_MAX = 64 << 20
"""Keys, and their bytes, of which a node saves both versions when its table is replaced."""
DIFFERENCES_FILES: Final = 5
"""How many such files are kept."""
FAILURE_CHARACTERS_MAX: Final = 500
"""How much a node tells the others of an error because of which it cannot apply an entry."""
REBUILDING_SLICE_MS: Final = 5
"""How long a node works on a new lock table before it does other work, after such an error."""
TABLE_WANTED_EVERY_MS: Final = 1_000
"""How often a node asks for another table."""
TABLE_AWAITED_MS_MAX: Final = 300_000
"""How long it applies nothing meanwhile, if its own one is wrong."""
DISCONNECTS_PER_COMMAND: Final = 1024
"""Clients that one Disconnect names."""
UNDELIVERED_AT_ONCE: Final = 256
"""Undelivered operations in one entry."""
UNDELIVERED_BYTES_AT_ONCE: Final = 1 << 20
"""Bytes of their names and owners, above which there are fewer: they are proposed as one entry."""
ITEMS_PER_REPORT: Final = 1024
"""Items of each fate that one ReportItems names."""
ITEMS_REPORTED_EVERY_MS: Final = 1_000
"""How often a node reports the items that its clients were sent, so that the lock table can forget them."""
DISCONNECTS_QUEUED_MAX: Final = 100_000
"""Disconnected clients that may wait to be logged while there is no leader. Beyond that, commands that would
tie more clients to the lock table are answered -BUSY."""
FORWARDED_COMMANDS_MAX: Final = 2048
"""Commands that a follower usually forwards in one message. So their answers fit into
PEER_COMMANDS_BYTES_MAX: each has at most a name and an owner, except for those limited by
ANSWER_BYTES_PER_ENTRY."""
ANSWER_MS_MAX: Final = 10_000
"""How long a follower waits for the leader's answer while both seem to work."""
SETTLED_AT_ONCE: Final = 4096
"""Overdue locks that queries have met and that the leader ends with one entry: up to 40 ms of work, and 4 MB
of names, which fit into a message. The others end in their turn, ENDS_PER_ENTRY at a time."""
READS_FORWARDED_MAX: Final = 12
"""Queries that a follower forwards in one message. Each may have COMMAND_BYTES_MAX, and its answer
LIST_BYTES_MAX or VALUES_BYTES_MAX."""
HEARTBEATS_PER_ELECTION_TIMEOUT: Final = 10
EARLY_VOTE_JITTER_MS: Final = 30
"""The longest random delay before a follower asks for pre-votes when the connection to its leader breaks."""
EARLY_VOTES_MAX: Final = 4
"""How often it does so until it hears from a leader again. After that, only election timeouts count."""
UNFIT_TIMEOUTS: Final = 5
"""Election timeouts without a leader after which a node campaigns whose lock table cannot be used."""
TOMBSTONES_MAX: Final = 256
"""Removed servers that a configuration remembers. The oldest is forgotten first."""
CLOCK_DRIFT_PERCENT: Final = 10
"""How much faster one server's clock may run than another's. Only a leader's lease relies on it. Clocks that
are disciplined by NTP differ by 0.1 percent."""

# --- links between nodes --------------------------------------------------------------------------

PEER_GREETING_BYTES_MAX: Final = 32 * 1024
"""The first frame of a connection between nodes, in each direction."""
PEER_GREETING_MS_MAX = 2_000
"""How long a connection may take until both sides have greeted, and a session until it is complete."""
PEER_CONNECT_MS_MAX: Final = 1_000
PEER_BACKOFF_MS_MIN, PEER_BACKOFF_MS_MAX = 20, 1_000
"""The delay before a node connects again: doubled with each failure, within these limits, and jittered."""
PEER_SETTLED_MS: Final = 1_000
"""How long a session has to last not to count as a failure."""
PEER_PARTIAL_MS_MAX: Final = 10_000
"""How long a node may take to finish a frame that it has begun."""
PEER_UNACKED_MS_MAX: Final = 2_000
"""How long a peer's kernel may acknowledge none of the bytes that were sent before the connection counts as
broken."""
PEER_STRANGERS_MAX: Final = 32
"""Accepted connections that have not greeted. The oldest is closed to make room for a new one."""
PEER_GUESTS_MAX = 16
"""Connected servers that are not members of the cluster. They may be about to be added."""
PEERS_ASKED_MAX: Final = 64
"""How many nodes are asked who an unknown server is. As many may be members of a cluster."""
PEERS_ASKED_EVERY_MS: Final = 1_000
"""How long a node waits until it asks them again about a server that none of them knew."""
PEER_UNSENT_BYTES_MAX = 2 * INFLIGHT_BYTES_MAX
"""Bytes that may wait to be sent on one connection, which is more than a correct peer's window can hold."""
PEER_COMMANDS_BYTES_MAX = 24 << 20
"""The longest frame with forwarded commands or their answers."""
SNAPSHOT_PART_BYTES: Final = 256 * 1024
"""Bytes of a snapshot in one reply of RAFT.READ: reading them takes a fraction of a millisecond."""
SURVEY_MS_MAX: Final = 500
"""How long a command about the clients of all nodes waits for their answers."""
HTTP_REQUEST_BYTES_MAX: Final = 16 << 10
"""The longest request to the port for monitoring systems."""
HTTP_CONNECTIONS_MAX = 64
"""Connections that this port has at the same time. Further ones are closed."""
HTTP_MS_MAX = 10_000
"""How long such a connection may stay open. Each is for one request."""
PEER_FAREWELL_MS: Final = 2_000
"""How long the connections to a removed server stay open, so that it can learn of its removal."""
PEER_COMPLAINTS_MAX: Final = 256
"""Problems with peers that are counted separately in the log: the number of kinds times
the number of peers."""

SNAPSHOT_CHUNK_BYTES_MAX = 256 * 1024
"""Bytes of a snapshot file in one message between nodes."""
SNAPSHOT_WINDOW_BYTES: Final = 8 * SNAPSHOT_CHUNK_BYTES_MAX
"""Bytes of a snapshot file that are sent, and not acknowledged as written."""
SNAPSHOT_SILENT_MS_MAX: Final = 10_000
"""How long a transfer of a snapshot may go on without an acknowledgement before it starts again."""
SNAPSHOT_FINISH_MS_MAX: Final = 300_000
"""How long a receiver may take to check a whole snapshot and to load it."""
SNAPSHOT_ATTEMPTS_MAX = 4
"""Attempts in a row without any progress after which a transfer ends."""

# --- the process ---------------------------------------------------------------------------------

HOLDS_INDEXED_MIN = 32
"""A lock with at least this many holds, or spent holds, keeps them in an index. No result depends on it."""
HOLDS_PER_BLOCK = 64
"""Holds in one block of that index. An update copies a block and the list of blocks, so the square root of
HOLDERS_PER_LOCK is fastest."""
ENDS_PREPARED = 4_000
"""Ends of the near future that one tick sorts, if there are more: 5 ms of work."""
STALL_FATAL_MS = 20_000
"""How long the event loop may stand still before the watchdog ends the process."""
LOG_LINES_QUEUED_MAX: Final = 1_000
"""Lines of the log that may wait to be written, about 200 bytes each. Further ones are
dropped and counted."""
LAST_WORDS_MS_MAX = 500
"""How long a process that ends waits for its log to be written."""
MARK_SYNC_EVERY_MS = 1_000
MARKS_ASKED_EVERY_MS: Final = 60_000
"""How often a node asks the leader what others have acknowledged, and stores it."""
SNAPSHOT_SLICE_MS: Final = 2
"""How long one turn of the event loop may spend on encoding a snapshot."""
