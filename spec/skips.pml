/* Skipped commands, taint, rebuild and resync: rules 5 to 8 of recovery-rules.md.
 *
 * Three nodes share a log of three entries: the commands X and Y, and the SKIP entry that leaves out X. Each
 * attempt to apply a command may fail, and then leaves the state partially modified. The SKIP entry comes
 * after X, so a node can apply X first. Its state, and each snapshot of it, is then *tainted*.
 *
 * Raft is assumed to work: there is one log, and each node has a prefix of it and knows a prefix to be
 * committed. Any node may act as the leader. Not modeled: membership changes, a second SKIP entry, entries
 * with several commands, the consistency check, and liveness.
 *
 * Bounds: SKIP (the SKIP entry's index, 2 or 3), and the total numbers of RESTARTS, SNAPSHOTS and TRANSFERS.
 * Only the first FULL_NODES nodes take every action. The others try X once per process, and report on it.
 * Released bugs:
 *   BUG_TRUSTS_SNAPSHOT   0.4.0: a node assumes that its snapshot contains no skipped command.
 *   BUG_OLD_REBUILD       0.4.0: a rebuild continues although a newer snapshot was finished meanwhile.
 *   BUG_SAME_INDEX        0.6.0: likewise if a resync has replaced the snapshot with one at the same index.
 *   BUG_UNSYNCED_LEADER   0.6.0: a former leader assumes that it has applied only entries in its log.
 * Dropped assumptions:
 *   OLD_LEVEL             Below feature level 15, a snapshot does not list the commands that it leaves out.
 *   STALE_DISK            A node starts from an old disk image, and no peer notices.
 *   LOSES_SKIP            The proposer loses power after it has sent the SKIP entry, but before its own sync.
 */
#include "common.h"

#define X 1
#define Y (5 - SKIP)

typedef Machine {                   /* a state machine, or a snapshot of one */
    unsigned index : 2;             /* the last applied entry */
    bit has_x;                      /* the truth, which no rule may read: X has taken effect */
    bit lists_x                     /* LockTable.skipped: X was left out, and SKIP is not applied yet */
}
Machine state[3], snapshot[3];
Machine writing[3], loading[3];     /* a snapshot that is being written (index > 0), or read for a rebuild */
byte last[3], known[3];             /* each node's last index and commit index */
byte stuck[3];                      /* the entry at which the node has stopped; 0 for none */
bit blames_x[3], is_broken[3];      /* skipping X may help; the state is partially modified */
bit needs_resync[3], is_loading[3];
bit may_vouch[3];                   /* no earlier process of the node can have applied X */
bit is_marked[3];                   /* the same, on disk: StateHealth.unapplied_from */
bit has_vouched[3];                 /* it has reported a failure at X as "never applied", however long ago */
bit has_restarted[3];
bit is_unsynced;                    /* node 0 proposed X, and both followers synced it before node 0 did */
bit is_acked, is_automatic;         /* a client has X's outcome; the leader skipped X without an operator */
bit is_leaked;                      /* a node has applied an entry on top of X, knowing that X is skipped */
byte committed = X, proposer = 3, restarts, snapshots, transfers, n, m;

#define is_full (n < FULL_NODES)
#define is_proposed (proposer < 3)
#define others_vouch (has_vouched[(n + 1) % 3] && has_vouched[(n + 2) % 3])
/* The taint rule (node/recovery/taint.py). `end` is how much of the log counts. */
#define tainted(s, end) (X <= s.index && s.index < SKIP && SKIP <= end && !s.lists_x)
/* Even an uncommitted SKIP entry blocks a tainted snapshot, so that a correct one remains. */
#define may_snapshot (!is_broken[n] && !tainted(state[n], last[n]))
#define may_send(i) (!is_broken[i] && !tainted(snapshot[i], last[i]))
#define needs_rebuild (is_broken[n] && !needs_resync[n])
/* A resync never moves the state back, and covers the failing entry unless only the taint is to blame. */
#define helps(s) (stuck[n] && s.index >= (needs_resync[n] -> state[n].index : stuck[n]))
#define copy(to, from) to.index = from.index; to.has_x = from.has_x; to.lists_x = from.lists_x
#define clear(s) s.index = 0; s.has_x = 0; s.lists_x = 0

inline start_from_snapshot() {
#if OLD_LEVEL
    snapshot[n].lists_x = X <= snapshot[n].index && snapshot[n].index < SKIP && SKIP <= last[n];  /* a guess */
#endif
    copy(state[n], snapshot[n]); stuck[n] = 0; blames_x[n] = 0; is_broken[n] = 0; needs_resync[n] = 0
}

inline apply(fails) {               /* Applier.apply */
    if
    :: tainted(state[n], known[n]) && !(BUG_TRUSTS_SNAPSHOT && snapshot[n].index >= X) ->
        stuck[n] = state[n].index + 1; blames_x[n] = 1; is_broken[n] = 1
    :: else ->
        if
        :: fails && state[n].index + 1 != SKIP && !(state[n].index < X && known[n] >= SKIP) ->
            stuck[n] = state[n].index + 1; blames_x[n] = stuck[n] == X; is_broken[n] = 1;
            is_marked[n] = blames_x[n] && may_vouch[n]
        :: else ->
            state[n].index++; is_marked[n] = 0;
            if
            :: state[n].index == X -> state[n].has_x = known[n] < SKIP; state[n].lists_x = known[n] >= SKIP;
                is_acked = is_acked || (state[n].has_x && !has_restarted[n])  /* a restart drops the clients */
            :: else -> state[n].lists_x = state[n].lists_x && state[n].index < SKIP
            fi;
            is_leaked = known[n] >= SKIP && state[n].has_x
        fi
    fi
}

inline rebuild() {                  /* Recovery.start_rebuild: replay the log up to the applied index */
    if
    :: needs_rebuild && (BUG_OLD_REBUILD || (loading[n].index == snapshot[n].index &&
                         (BUG_SAME_INDEX || loading[n].lists_x == snapshot[n].lists_x))) ->
        witness(rebuild_removes_taint, state[n].has_x && loading[n].index < X && known[n] >= SKIP);
        /* The core forgets a SKIP entry once the newest snapshot covers it. */
        state[n].has_x = (loading[n].index >= X -> loading[n].has_x :
                          state[n].index >= X && (known[n] < SKIP || snapshot[n].index >= SKIP));
        state[n].lists_x = state[n].index >= X && state[n].index < SKIP &&
                           (loading[n].index >= X -> snapshot[n].lists_x : !state[n].has_x);
        is_broken[n] = 0
    :: else -> witness(rebuild_is_obsolete, needs_rebuild)
    fi;
    is_loading[n] = 0; clear(loading[n])
}

inline receive_snapshot() {         /* from node m: Raft's InstallSnapshot, or Recovery.start_resync */
    known[n] = MAX(known[n], snapshot[m].index);
    if
    :: snapshot[m].index > last[n] || OLD_LEVEL || !tainted(snapshot[m], last[n]) ->
        witness(resync_removes_taint, needs_resync[n]);
        witness(resync_spreads_taint, is_proposed && snapshot[m].has_x);
        last[n] = MAX(last[n], known[n]); copy(snapshot[n], snapshot[m]); start_from_snapshot();
        is_marked[n] = 0; is_unsynced = is_unsynced && n != 0
    :: else -> witness(tainted_snapshot_is_rejected, true)
    fi
}

inline restart(loses) {             /* loses: the disk lacks something that the process had */
    if
    :: loses && n == 0 && is_unsynced -> last[n] = 0
    :: loses && LOSES_SKIP && n == proposer && last[(n + 1) % 3] >= SKIP && last[(n + 2) % 3] >= SKIP ->
        last[n] = SKIP - 1
    :: loses && STALE_DISK && n == 1 -> last[n] = 0; clear(snapshot[n]); is_marked[n] = 0
    :: else
    fi;
    printf("@restart %d %d %d\n", n, last[n], loses && STALE_DISK && n == 1);
    /* A leader can apply entries that it has not synced, so its log does not bound what it has applied. */
    may_vouch[n] = is_marked[n] || (last[n] < X && (n != 0 || BUG_UNSYNCED_LEADER));
    known[n] = snapshot[n].index; start_from_snapshot();
    clear(writing[n]); clear(loading[n]); is_loading[n] = 0;
    has_restarted[n] = 1; is_unsynced = is_unsynced && n != 0; restarts++
}

inline recover() {                  /* Recovery.try_resume, which runs in every turn */
    is_broken[n] = is_broken[n] || (stuck[n] && tainted(state[n], known[n]));
    if
    :: is_broken[n] && tainted(snapshot[n], known[n]) -> needs_resync[n] = 1; blames_x[n] = 0
    :: blames_x[n] && !is_broken[n] && known[n] >= SKIP -> stuck[n] = 0; blames_x[n] = 0
    :: else
    fi
}

inline check() {
    require(skipped_command_has_no_effect, !is_leaked && (state[n].index < SKIP || !state[n].has_x));
    require(record_is_true, !(state[n].lists_x && state[n].has_x));
    require(only_skipped_command_is_lost, state[n].index < X || state[n].has_x || committed >= SKIP);
    require(acknowledged_command_needs_operator, !(is_automatic && is_acked));
    require(proposer_keeps_correct_snapshot, committed < SKIP || !snapshot[proposer].has_x);
    witness(correct_snapshot_before_skip_entry, snapshot[n].lists_x);
    witness(majority_recovers, state[0].index >= SKIP && state[1].index >= SKIP)
}

active proctype cluster() {
    atomic {
        last[0] = X; last[1] = X; may_vouch[0] = 1; may_vouch[1] = 1; may_vouch[2] = 1;
        if :: last[2] = X; is_unsynced = 1 :: skip fi;
        printf("@start %d\n", is_unsynced)
    }
end:
    do :: atomic {
        if :: n = 0 :: n = 1 :: n = 2 fi;
        if
        :: last[n] < (is_full || LOSES_SKIP -> (is_proposed -> 3 : SKIP - 1) : X) ->
            last[n]++; is_unsynced = is_unsynced && n != 0; printf("@append %d %d\n", n, last[n])
        :: known[n] < MIN(last[n], committed) && (is_full || (!known[n] && !is_proposed)) ->
            known[n]++; printf("@commit %d %d\n", n, known[n])
        :: !stuck[n] && state[n].index < known[n] ->
            if :: m = 0 :: m = 1 fi; printf("@apply %d %d\n", n, m); d_step { apply(m) }
        :: stuck[n] == X && may_vouch[n] && !has_vouched[n] && !is_proposed ->
            has_vouched[n] = 1; printf("@report %d\n", n)
        /* PoisonEntrySkipper: a stuck leader needs an operator, unless every member has vouched. */
        :: is_full && stuck[n] == X && !is_proposed && last[n] == SKIP - 1 ->
            is_automatic = may_vouch[n] && others_vouch;
            proposer = n; last[n] = SKIP; is_unsynced = is_unsynced && n != 0;
            printf("@skip %d %d\n", n, is_automatic);
            witness(automatic_skip_after_restart, is_automatic && has_restarted[n]);
            witness(restart_needs_operator, !is_automatic && others_vouch);
            has_vouched[0] = 0; has_vouched[1] = 0; has_vouched[2] = 0  /* only to save states */
        :: is_full && snapshots < SNAPSHOTS && !writing[n].index && state[n].index > snapshot[n].index &&
           may_snapshot ->
            snapshots++; copy(writing[n], state[n]); printf("@start_snapshot %d\n", n)
        :: writing[n].index ->
            if :: writing[n].index > snapshot[n].index -> copy(snapshot[n], writing[n]) :: else fi;
            clear(writing[n]); is_unsynced = is_unsynced && n != 0; printf("@finish_snapshot %d\n", n)
        :: is_full && needs_rebuild && !is_loading[n] ->
            is_loading[n] = 1; copy(loading[n], snapshot[n]); printf("@load %d\n", n)
        :: is_loading[n] -> printf("@rebuild %d\n", n); d_step { rebuild() }
#define offers(i) (may_send(i) && (snapshot[i].index > last[n] || helps(snapshot[i])))
        :: is_full && transfers < TRANSFERS && (offers((n + 1) % 3) || offers((n + 2) % 3)) ->
            if :: offers((n + 1) % 3) -> m = (n + 1) % 3 :: offers((n + 2) % 3) -> m = (n + 2) % 3 fi;
            transfers++; printf("@send %d %d\n", n, m); d_step { receive_snapshot() }
        :: restarts < RESTARTS ->
            if :: m = 0 :: m = 1 fi; d_step { restart(m) }
        :: else -> n = 3            /* this node has nothing to do */
        fi;
        d_step {
            if
            :: n < 3 ->
                committed = MAX(committed, MAX(MIN(last[0], last[1]), MIN(MAX(last[0], last[1]), last[2])));
                recover();
                printf("@state %d %d %d %d %d %d %d %d %d\n", state[n].index, state[n].has_x, stuck[n],
                       snapshot[n].index, stuck[n] == X && may_vouch[n], needs_rebuild, needs_resync[n],
                       may_snapshot, may_send(n));
                check()
            :: else
            fi;
            n = 0; m = 0
        }
    } od
}
