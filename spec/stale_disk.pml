/* Stale and wiped disks (resplock/raft/stale_disk.py), in a cluster of three voters.
 *
 * A node can restart from an image of any earlier moment, and so forget entries and votes. The rules:
 *   1. A leader records the last committed entry that each node has acknowledged: its watermark. Nodes report
 *      their term and all watermarks when they connect, and followers also fetch the leader's watermarks.
 *   2. A node whose log ends before its watermark is stale. It neither votes nor campaigns, even after a
 *      restart, until a leader has caught it up.
 *   3. Every node gives up its vote, and its candidacy, in a term that a peer reports.
 *   4. A wiped node has a new UUID, and does not vote until it has replaced the old member.
 * These rules are safe only under the three ASSUME_ conditions below, which spec/recovery-rules.md states.
 *
 * Plain Raft is coarse: a vote or a catch-up is one step. Any node may campaign at any time, which covers
 * pre-votes, timeouts, their backoff, and partitions. A candidate may win however late, so it also stands for a
 * pre-candidate that still counts the votes of its term (resplock/raft/elections.py).
 * A log is the decimal number of its entries' terms: 112 has three entries.
 *
 * Bounds: TERMS, COMMANDS, IMAGES (how many nodes), RESTARTS and WIPE (0 or 1). A BUG_ switch that is 1 removes
 * a rule, and a WITHOUT_ switch an assumption. tests/simulation/spec/test_stale_disk.py sets all of them. */
#include "common.h"

#if TERMS + COMMANDS > 5
#define Log int
#else
#define Log short /* smaller states */
#endif
#define NONE 3
#define BEHIND(a, b) (a % 10 < b % 10 || (a % 10 == b % 10 && a < b)) /* by last term, then by length */
#define LINK(a, b) linked[3 - a - b]

typedef Disk { byte term = 1; byte vote = 0; bool stale; Log log = 1; Log mark[3] }; /* mark[n]: n's watermark */
Disk node[3], image[3];
mtype = { follower, candidate, leader };
mtype role[3] = { leader, follower, follower };
bool linked[3] = true; /* the two other nodes have exchanged reports since either of them started */
bool wiped[3], imaged[3], restored[3];
byte commands, restarts, last_wiped = NONE;
byte k; Log rest; /* scratch, 0 between steps */

/* History, which no rule may read. */
Log committed = 1;
Log acked[3];      /* the first committed log that the node acknowledged and its image lacks */
bool reminded[3];  /* since its restore, a peer has reported a watermark beyond the node's log */
byte lost_vote[3]; /* the term of the latest vote that its image lacks, until a peer reports that term */
byte lost_term[3]; /* its term before the restore, until it has reached that term again */
byte elections[TERMS + 1];

/* A node that lost acknowledged entries takes part in no election before a peer has reported a loss. */
#define ASSUME_ENTRIES_REPORTED(n) (WITHOUT_ENTRIES_REPORTED || reminded[n] || !BEHIND(node[n].log, acked[n]))
/* A node that lost a vote helps to win no term up to that one, before a peer has reported such a term. */
#define ASSUME_TERM_REPORTED(n, t) (WITHOUT_TERM_REPORTED || !restored[n] || t > lost_vote[n])
/* A restored node is not reached by the leader of a term that it had already left. */
#define ASSUME_NO_OLD_LEADER(n, t) (WITHOUT_NO_OLD_LEADER || t >= lost_term[n])

/* Rule 2: whether n may help to elect c. In 0.4.0, a stale node did if all had reported, and no log was newer. */
#define HEARD_ALL(n) (linked[(n + 1) % 3] && linked[(n + 2) % 3])
#define NEWEST(c) (!BEHIND(node[c].log, node[(c + 1) % 3].log) && !BEHIND(node[c].log, node[(c + 2) % 3].log))
#define MAY_ELECT(n, c) (!node[n].stale || (BUG_STALE_NODES_ELECT && HEARD_ALL(n) && NEWEST(c)))

/* Every action ends by printing the state of all nodes, which the replay compares with the real cores. */
#define SHOW(n) node[n].term, node[n].vote, role[n] == leader, role[n] == candidate, node[n].log, node[n].stale
inline done() {
    for (k : 0 .. 2) { /* drop history that can no longer matter */
        lost_term[k] = (node[k].term < lost_term[k] -> lost_term[k] : 0);
        if :: restored[k] && !BEHIND(node[k].log, acked[k]) ->
              acked[k] = 0; reminded[k] = false; node[0].mark[k] = 0; node[1].mark[k] = 0; node[2].mark[k] = 0
           :: else fi
    };
    k = 0; rest = 0;
    printf("@state %d %d %d %d %d %d %d %d %d %d %d %d %d %d %d %d %d %d\n", SHOW(0), SHOW(1), SHOW(2))
}
inline require_no_fork(n) { /* of n's log and the committed log, the shorter is a prefix of the longer */
    rest = MAX(node[n].log, committed);
    do :: rest > MIN(node[n].log, committed) -> rest = rest / 10 :: else -> break od;
    require(committed_entries_survive, rest == MIN(node[n].log, committed)); rest = 0
}
inline see_term(n, peer_term) {
    if :: peer_term > node[n].term -> node[n].term = peer_term; node[n].vote = NONE; role[n] = follower :: else fi
}
inline vote_for(n, whom) {
    node[n].vote = whom; lost_vote[n] = (imaged[n] && !restored[n] -> node[n].term : lost_vote[n])
}
inline use_up_vote(n) { node[n].vote = (node[n].vote == NONE -> n : node[n].vote) } /* elects no one */
inline copy(to, from) {
    to.term = from.term; to.vote = from.vote; to.stale = from.stale; to.log = from.log;
    for (k : 0 .. 2) { to.mark[k] = from.mark[k] }
}
inline clear(disk) { disk.term = 1; disk.vote = 0; disk.stale = false; disk.log = 1; forget_marks(disk) }
inline forget_marks(disk) { for (k : 0 .. 2) { disk.mark[k] = 0 } }
inline boot(n) {
    role[n] = follower; linked[(n + 1) % 3] = false; linked[(n + 2) % 3] = false;
    node[n].stale = node[n].stale && !BUG_RESTART_CLEARS_STALE;
    if :: node[n].stale -> use_up_vote(n) :: else fi
}

/* Rules 1 and 2: n learns the peer's watermarks. A wiped peer has no configuration, and so reports none. */
inline merge_watermarks(n, peer) {
    for (k : 0 .. 2) {
        if :: !wiped[peer] && BEHIND(node[n].mark[k], node[peer].mark[k]) -> node[n].mark[k] = node[peer].mark[k]
           :: else fi
    };
    if :: !wiped[n] && BEHIND(node[n].log, node[n].mark[n]) ->
          witness(stale_candidate, role[n] == candidate && !node[n].stale);
          witness(reminded_by_follower, role[peer] == follower && !node[n].stale && node[peer].log == 1);
          reminded[n] = true;
          if :: !node[n].stale && !BUG_NO_DETECTION -> node[n].stale = true; role[n] = follower; use_up_vote(n)
             :: else fi
       :: else fi
}
/* Rule 3. 0.6.0 applied it only to stale nodes. A leader stays, because its own voters report its term. */
inline on_report(n, peer, peer_term) {
    merge_watermarks(n, peer);
    if :: (node[n].stale || !BUG_VOTE_NOT_FORFEITED) && peer_term >= node[n].term && peer_term > 0 ->
          witness(candidate_withdraws, role[n] == candidate && restored[n] && node[n].term == lost_vote[n]);
          see_term(n, peer_term); use_up_vote(n); role[n] = (role[n] == candidate -> follower : role[n])
       :: node[n].stale && peer_term < node[n].term -> use_up_vote(n)
       :: else fi;
    lost_vote[n] = (restored[n] && peer_term >= lost_vote[n] -> 0 : lost_vote[n])
}
/* Rule 1. To save states, the first watermark beyond a node's image stands for all later ones, and earlier ones
 * are left out: a restored log either ends before all of them, or a leader has replaced it. */
inline record_ack(by, n) {
    if :: imaged[n] && !restored[n] && BEHIND(image[n].log, node[by].log) ->
          acked[n] = (acked[n] -> acked[n] : node[by].log); node[by].mark[n] = acked[n]
       :: else fi
}

#define me _pid
active [3] proctype machine() {
end: do
    :: d_step { MAY_ELECT(me, me) && !wiped[me] && node[me].term < TERMS -> printf("@campaign %d\n", me);
        node[me].term++; vote_for(me, me); role[me] = candidate; done() }
    :: d_step { node[me].stale && !MAY_ELECT(me, me) -> printf("@campaign %d\n", me); /* has no effect */
        witness(stale_node_times_out, true);
        witness(stale_node_is_newest, HEARD_ALL(me) && NEWEST(me)); done() }
    :: d_step { role[me] == leader && commands < COMMANDS -> printf("@propose %d\n", me);
        commands++; node[me].log = 10 * node[me].log + node[me].term; done() }
    :: d_step { !imaged[me] && !wiped[me] && imaged[0] + imaged[1] + imaged[2] < IMAGES &&
                (me != 1 || imaged[0] || imaged[2]) -> /* nodes 1 and 2 start out symmetric */
        printf("@image %d\n", me); imaged[me] = true; copy(image[me], node[me]); done() }
    :: d_step { imaged[me] && !restored[me] && (image[me].log != node[me].log ||
                image[me].term != node[me].term || image[me].vote != node[me].vote) ->
        printf("@restore %d\n", me); restored[me] = true; lost_term[me] = node[me].term;
        copy(node[me], image[me]); clear(image[me]); boot(me); done() }
    /* A crash can lose the watermarks, which are stored only once a minute. */
    :: d_step { restarts < RESTARTS && !wiped[me] -> printf("@restart %d\n", me); restarts++;
        witness(stale_node_restarts, node[me].stale); forget_marks(node[me]); boot(me); done() }
    :: d_step { WIPE && last_wiped == NONE && !imaged[me] -> printf("@wipe %d\n", me);
        last_wiped = me; wiped[me] = true;
        clear(node[me]); node[me].term = 0; node[me].vote = NONE; node[me].log = 0; boot(me); done() }
    od
}

/* One process for each ordered pair of nodes (i, j). The third node is h. */
#define i ((_pid - 3) / 2)
#define j ((i + 1 + _pid % 2) % 3)
#define h (3 - i - j)
#define WOULD_VOTE (node[i].term > node[j].term || \
                    (node[i].term == node[j].term && (node[j].vote == NONE || node[j].vote == i)))
#define RAFT_GRANTS (WOULD_VOTE && !BEHIND(node[i].log, node[j].log))
#define GRANTS (RAFT_GRANTS && MAY_ELECT(j, i) && (!wiped[j] || BUG_WIPED_NODE_VOTES))
#define ASSUMED(n) (ASSUME_ENTRIES_REPORTED(n) && ASSUME_TERM_REPORTED(n, node[i].term))
#define REACHES(n) (role[i] == leader && LINK(i, n) && !wiped[n] && ASSUME_NO_OLD_LEADER(n, node[i].term))
inline append() { see_term(j, node[i].term); role[j] = follower; node[j].log = node[i].log }

active [6] proctype pair() {
end: do
    /* Nodes may reconnect at any time. Both reports are written before either is processed. */
    :: d_step { i < j -> printf("@connect %d %d\n", i, j); LINK(i, j) = true;
        rest = node[i].term; on_report(i, j, node[j].term); on_report(j, i, rest);
        witness(stale_majority, node[i].stale && node[j].stale && linked[i] && linked[j]); done() }
    :: d_step { role[i] == leader && LINK(i, j) && node[j].term == node[i].term && !wiped[j] ->
        printf("@fetch %d %d\n", j, i); merge_watermarks(j, i); done() }
    :: d_step { role[i] == candidate && LINK(i, j) && GRANTS && ASSUMED(i) && ASSUMED(j) ->
        printf("@request_vote %d %d\n", i, j);
        see_term(j, node[i].term); vote_for(j, i);
        role[i] = leader; node[i].log = 10 * node[i].log + node[i].term; elections[node[i].term]++; done();
        witness(restored_node_votes, restored[j]); witness(replacement_votes, j == last_wiped);
        require(one_election_per_term, elections[node[i].term] == 1);
        if :: node[i].term > committed % 10 -> require_no_fork(i) :: else fi; skip }
    :: d_step { role[i] == candidate && LINK(i, j) && !GRANTS -> printf("@request_vote %d %d\n", i, j);
        witness(stale_node_denies_vote, RAFT_GRANTS && node[j].stale);
        witness(wiped_node_denies_vote, RAFT_GRANTS && wiped[j]);
        witness(second_vote_denied, restored[j] && !node[j].stale && elections[node[i].term] &&
            node[j].term == node[i].term && node[j].vote == j && role[h] == leader && node[j].log == 1);
        see_term(j, node[i].term); done() }
    /* j stores the leader's log, but its acknowledgment is lost. */
    :: d_step { REACHES(j) && node[j].term <= node[i].term && node[j].log != node[i].log ->
        printf("@append %d %d\n", i, j); append(); done() }
    /* The acknowledgment arrives and commits the log, and the next heartbeat tells j that it has caught up. */
    :: d_step { REACHES(j) && node[j].term <= node[i].term -> printf("@commit %d %d\n", i, j);
        witness(stale_node_catches_up, node[j].stale);
        append(); node[j].stale = false; node[i].stale = false; record_ack(i, i); record_ack(i, j); done();
        require_no_fork(i); committed = MAX(committed, node[i].log) }
    :: d_step { REACHES(j) && node[j].term > node[i].term -> printf("@commit %d %d\n", i, j);
        see_term(i, node[j].term); done() }
    /* Rule 4: the leader and h commit the replacement of j. Restores across that change are not modeled. */
    :: d_step { wiped[j] && LINK(i, j) && REACHES(h) && !node[h].stale &&
                committed == node[i].log && node[h].log == committed && node[h].term == node[i].term &&
                node[j].term <= node[i].term && imaged[i] == restored[i] && imaged[h] == restored[h] ->
        printf("@replace %d %d\n", i, j); append(); wiped[j] = false; done() }
    od
}
