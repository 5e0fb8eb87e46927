/* Formation, --auto-join and restore (resplock/server/membership/), on three machines.
 *
 * The machines once ran one cluster. Each volume is now kept, emptied or restored from a backup. Nodes start and
 * stop in any order and with any --cluster list, and learn about each other in rounds of probes. The rules:
 *   1. Empty nodes form a cluster once two successive rounds find the same volumes on all listed nodes, empty
 *      and with the same list. If a listed node has a cluster, they join that one.
 *   2. A node that is alone in its cluster serves once two successive rounds find every listed node empty or in
 *      its cluster. An unfinished verification is stored, because 0.6.0 lets an operator add a member meanwhile.
 *   3. Such a node stops for good when a member of another cluster dials it (a claim), unless it was restored.
 *   4. Any other node starts without links. It keeps waiting if it has ever found a rival: another cluster that
 *      serves, or of which a quorum replies. A peer that has served its own cluster ends the wait.
 *   5. A node is no rival once it has yielded: it saw another cluster serve, or was restored, and has not served.
 * Property: a cluster never serves once a later one has served, so two never serve at once either. It holds only
 * under the two ASSUME_ conditions below, which docs/recovery.md turns into advice.
 *
 * Sets of nodes are bit masks. Plain Raft is instant: a cluster serves whenever a quorum of its voters has links.
 * No member is removed.
 * Bounds: CHANGES (stops, new lists and new volumes), LISTS (2: itself or all; 4: also pairs), and SLOW (1: other
 * steps may interleave with one round at a time). A BUG_ switch that is 1 removes a rule, and a WITHOUT_ switch an
 * assumption. tests/simulation/spec/test_formation.py sets all of them. */
#include "common.h"

#define BIT(n) (1 << (n))
#define HAS(set, n) ((set) >> (n) & 1)
#define COUNT(F, n) (F(n, 0) + F(n, 1) + F(n, 2))
#define SIZE(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2))
#define ALL(F, n) (F(n, 0) | F(n, 1) << 1 | F(n, 2) << 2) /* the set of nodes p for which F(n, p) holds */
/* A cluster ID is a hash of its first members' UUIDs: here, a number with one base-5 digit for each node. */
#define PLACE(n) (n == 0 -> 1 : (n == 1 -> 5 : 25))
#define FOUNDED(id, n, volume) (id / PLACE(n) % 5 == volume)

typedef Node {
    byte uuid = 1, cluster = 31, voters = 7, members = 7; /* on disk. A non-voter knows no members. */
    bool unverified, restored, claimed, has_rival, yielded;
    bool up, waiting, serving, has_served; byte list, previous; /* in memory. previous: the last round's volumes */
    /* History, which no rule may read: its cluster has served; it has heard of a later cluster at a start; and
     * the nodes that its cluster did not list before it first served. */
    bool was_current = true, has_heard; byte left_out
};
typedef Reply { byte uuid, cluster, list, quorum; bool verifying, serving, has_served, yielded };
Node node[3];
Reply reply[6];             /* 0 to 2: of an instant round; 3 to 5: of the slow round. uuid 0: no reply */
byte slow = 3, changes;     /* slow: the node whose round is in progress, or 3 */
byte latest = 31;           /* history: the last cluster that began to serve */
bool excused;               /* an assumption has failed, so the run ends */
byte n, k, i, j, first, found, volumes; bool has_decided; /* scratch, 0 between steps. Node n takes the step. */

#define ALONE(n) (node[n].members == BIT(n))
#define LINKED(n) (node[n].up && node[n].cluster && !node[n].waiting)
#define READY(n) (LINKED(n) && !node[n].unverified && !node[n].claimed)
#define SETTLED(n) (READY(n) && (node[n].members == 7 || !node[n].voters)) /* so its list no longer matters */
#define SAME(n, p) (node[n].cluster == node[p].cluster)
#define VOTES(n, p) (SAME(n, p) && LINKED(p) && node[p].voters != 0)
#define CLAIMS(n, p) (node[n].up && ALONE(n) && !node[n].restored && !SAME(n, p) && LINKED(p) && \
    HAS(node[p].members, n))

/* What node n reads from the replies of its round. */
#define R(n, p) reply[first + p]
#define OTHERS(n) (node[n].list & ~BIT(n))
#define IN_CLUSTER(n, p) (R(n, p).cluster != 0)
#define OWN(n, p) (R(n, p).cluster == node[n].cluster)
#define FOREIGN(n, p) (IN_CLUSTER(n, p) && !OWN(n, p))
#define EMPTY(n, p) (R(n, p).uuid && !IN_CLUSTER(n, p))
#define AGREES(n, p) (EMPTY(n, p) && R(n, p).list == node[n].list)
#define HARMLESS(n, p) (OWN(n, p) || (EMPTY(n, p) && HAS(R(n, p).list, n)))
#define DOUBT(n, p) (FOREIGN(n, p) && !(R(n, p).verifying && HAS(R(n, p).list, n)))
#define UNSURE(n, p) (IN_CLUSTER(n, p) && (R(n, p).verifying || R(n, p).cluster != found))
#define KNOWS_MEMBERS(n, p) (R(n, p).quorum != 0)
#define VOUCHES(n, p) (OWN(n, p) && R(n, p).has_served)
#define SERVES_OTHER(n, p) (FOREIGN(n, p) && R(n, p).serving)
#define COUNTS(n, p) (FOREIGN(n, p) && R(n, p).quorum && !R(n, p).yielded)
#define RIVAL(n, p) (SERVES_OTHER(n, p) || (COUNTS(n, p) && (R(n, p).quorum == 1 || \
    (COUNTS(n, (3 - n - p) % 3) && R(n, (3 - n - p) % 3).cluster == R(n, p).cluster))))

/* When a cluster first serves, the nodes of other clusters that it did not list are stopped, or claim it. */
#define LEFT_RUNNING(n, p) (node[p].up && node[p].cluster && !SAME(n, p) && !CLAIMS(n, p) && \
    HAS(node[n].left_out, p))
#define ASSUME_UNLISTED_STOPPED(n) (WITHOUT_UNLISTED_STOPPED || !ALL(LEFT_RUNNING, n))
/* In any quorum of an earlier cluster, one node hears of the latest one when it starts, or has at an earlier
 * start: a serving node replies, or a quorum. A node that is alone must hear of it in every round. */
#define IS_EARLIER(n) (node[n].was_current && node[n].cluster != latest)
#define LATEST(n, p) (R(n, p).cluster == latest && R(n, p).quorum != 0)
#define SHOWS_LATEST(n, p) (LATEST(n, p) && (R(n, p).serving || COUNT(LATEST, n) >= R(n, p).quorum))
#define HEARD(n, p) (VOTES(n, p) && node[p].has_heard)
#define ASSUME_SUCCESSOR_HEARD(n) \
    (WITHOUT_SUCCESSOR_HEARD || !IS_EARLIER(n) || !node[n].serving || ALL(SHOWS_LATEST, n) || ALL(HEARD, n))

/* Every step ends here: claims, Raft, the property, and the state that the replay compares. */
#define SHOW(n) node[n].cluster, node[n].voters, node[n].waiting, node[n].unverified, node[n].claimed, \
    node[n].has_rival, node[n].yielded, node[n].serving
#define HEEDS(n, p) (CLAIMS(n, p) && !BUG_NO_CLAIMS && \
    !(BUG_CLAIM_NEEDS_LOST_UUID && FOUNDED(node[p].cluster, n, node[n].uuid)))
#define CLAIMS_SERVING(n, p) (HEEDS(n, p) && node[p].serving)
#define WAS_CURRENT(n, p) (SAME(n, p) && node[p].was_current)
inline settle() {
    for (i : 0 .. 2) { node[i].claimed = node[i].claimed || ALL(HEEDS, i) }  /* rule 3 */
    for (k : 0 .. 5) { /* two passes, in which a leader promotes the members that have links */
        i = k % 3;
        node[i].serving = READY(i) && node[i].voters && 2 * COUNT(VOTES, i) > SIZE(node[i].voters);
        for (j : 0 .. (node[i].serving -> 2 : -1)) { if :: SAME(i, j) && LINKED(j) && HAS(node[i].members, j) ->
              node[i].voters = node[i].voters | BIT(j);
              node[j].voters = node[j].voters | node[i].voters; node[j].members = node[j].members | node[i].members
           :: else fi } }
    for (i : 0 .. 2) {
        node[i].yielded = node[i].yielded || (node[i].claimed && ALL(CLAIMS_SERVING, i));          /* rule 5 */
        node[i].was_current = node[i].cluster && (node[i].cluster == latest || ALL(WAS_CURRENT, i));
        if :: node[i].up && node[i].voters && !node[i].unverified && !node[i].was_current ->
              node[i].left_out = node[i].left_out | 7 & ~(SIZE(node[i].voters) == 1 -> node[i].list : node[i].voters)
           :: else fi;
        if :: node[i].serving && !node[i].was_current ->
              excused = excused || !ASSUME_UNLISTED_STOPPED(i); latest = node[i].cluster; node[i].was_current = true
           :: else fi;
        node[i].list = (SETTLED(i) -> 0 : node[i].list);
        if :: node[i].serving -> node[i].has_served = true; node[i].left_out = 0; node[i].yielded = false :: else fi }
    printf("@state %d %d %d %d %d %d %d %d ", SHOW(0)); printf("%d %d %d %d %d %d %d %d ", SHOW(1));
    printf("%d %d %d %d %d %d %d %d\n", SHOW(2));
    excused = excused || (has_decided && !ASSUME_SUCCESSOR_HEARD(n));
    for (i : 0 .. 2) { require(earlier_cluster_never_serves, excused || !(node[i].serving && IS_EARLIER(i))) }
    witness(later_cluster_of_three_serves, node[0].serving && node[0].voters == 7 && latest != 31 && !excused);
    witness(unverified_node_has_grown, node[0].unverified && node[0].members > 8 && node[0].waiting);
    witness(restored_cluster_grows, node[0].restored && node[0].voters == 7);
    witness(restart_beside_stray_node, node[n].serving && node[n].voters == 7 && FOREIGN(n, 0) && R(n, 0).yielded &&
        !ALL(VOUCHES, n));
    witness(quorum_is_rival, node[n].has_rival && ALL(RIVAL, n) && !ALL(SERVES_OTHER, n));
    witness(single_node_serves_beside_earlier_volume, node[n].serving && ALONE(n) && ALL(FOREIGN, n));
    witness(wait_outlasts_rival, node[n].has_rival && IS_EARLIER(n) && ALL(OWN, n) && !ALL(FOREIGN, n));
    witness(claim_stops_wiped_node, node[0].claimed && node[0].yielded);
    if :: slow == n && (has_decided || !node[n].up) -> slow = 3; j = 3 :: else -> j = 0 fi;
    for (i : j .. j + 2) {
        reply[i].uuid = 0; reply[i].cluster = 0; reply[i].list = 0; reply[i].quorum = 0;
        reply[i].verifying = 0; reply[i].serving = 0; reply[i].has_served = 0; reply[i].yielded = 0 }
    n = 0; k = 0; i = 0; j = 0; first = 0; found = 0; volumes = 0; has_decided = false
}
inline stop() {
    node[n].up = 0; node[n].waiting = 0; node[n].has_served = 0; node[n].list = 0; node[n].previous = 0
}
#define ENTER(id, set) node[n].cluster = id; node[n].voters = set; \
    node[n].members = node[n].voters; node[n].previous = 0
inline replace_volume(backup) {
    printf("@replace %d %d\n", n, backup); node[n].uuid++;
    node[n].was_current = 0; node[n].has_heard = 0; node[n].left_out = 0;
    ENTER(backup * node[n].uuid * PLACE(n), backup * BIT(n));
    node[n].restored = backup; node[n].yielded = backup;
    node[n].unverified = 0; node[n].claimed = 0; node[n].has_rival = 0
}
inline start() {
    printf("@start %d %d\n", n, k); node[n].up = true; node[n].list = k; has_decided = true;
    node[n].unverified = OTHERS(n) && (ALONE(n) || (node[n].unverified && !BUG_VERIFIED_IF_GROWN)); /* rule 2 */
    node[n].waiting = node[n].cluster && !ALONE(n);                                                 /* rule 4 */
}
inline probe(p) {
    printf("@probe %d %d\n", n, p);
    R(n, p).uuid = node[p].uuid; R(n, p).cluster = node[p].cluster; R(n, p).list = node[p].list;
    R(n, p).quorum = (node[p].voters -> SIZE(node[p].voters) / 2 + 1 : 0);
    R(n, p).verifying = node[p].unverified || node[p].waiting; R(n, p).serving = node[p].serving;
    R(n, p).has_served = node[p].has_served; R(n, p).yielded = node[p].yielded
}
inline form() { /* rule 1 */
    found = MAX(MAX(R(n, 0).cluster, R(n, 1).cluster), R(n, 2).cluster);
    if :: !found && ALL(AGREES, n) == OTHERS(n) ->
          if :: volumes == node[n].previous -> ENTER(volumes, node[n].list) :: else -> node[n].previous = volumes fi
       :: found && !ALL(UNSURE, n) && (ALL(KNOWS_MEMBERS, n) || (ALL(AGREES, n) | ALL(IN_CLUSTER, n)) == OTHERS(n)) ->
          /* The others may have formed the cluster with this volume. If not, the node waits to be added. */
          ENTER(found, FOUNDED(found, n, node[n].uuid) * ((found % 5 > 0) + 2 * (found / 5 % 5 > 0) + 4 * (found > 24)))
       :: else -> node[n].previous = 0
    fi
}
inline check() {
    found = SIZE(node[n].voters) == 1 || node[n].serving; /* whether it is the leader */
    node[n].unverified = node[n].unverified || (ALONE(n) && ALL(DOUBT, n));                         /* rule 2 */
    volumes = (node[n].unverified && ALL(HARMLESS, n) == OTHERS(n) -> volumes : 0);
    if :: volumes && (volumes == node[n].previous || !OTHERS(n)) -> node[n].unverified = false; node[n].previous = 0
       :: else -> node[n].previous = volumes fi;
    node[n].yielded = node[n].yielded || (!READY(n) && ALL(SERVES_OTHER, n) && !BUG_NO_RIVALS);     /* rule 5 */
    if :: node[n].waiting ->                                                                        /* rule 4 */
          node[n].has_heard = node[n].has_heard || (IS_EARLIER(n) && ALL(SHOWS_LATEST, n));
          node[n].has_rival = !ALL(VOUCHES, n) && (node[n].has_rival || (ALL(RIVAL, n) && !BUG_NO_RIVALS));
          node[n].waiting = node[n].has_rival; node[n].yielded = node[n].yielded && node[n].waiting
       :: else fi;
    j = ALL(OWN, n) & ~node[n].members; /* the leader adds the first listed node that has joined its cluster */
    node[n].members = node[n].members | (found && READY(n) -> j & -j : 0)
}
inline decide() {
    printf("@decide %d\n", n); has_decided = true;
    volumes = node[n].uuid * PLACE(n) + R(n, 0).uuid + 5 * R(n, 1).uuid + 25 * R(n, 2).uuid;
    if :: node[n].cluster -> check() :: else -> form() fi
}

#define MAY_PROBE(p) (HAS(OTHERS(n), p) && node[p].up && !R(n, p).uuid)
active proctype machines() {
    atomic {   /* each volume is emptied (k = 0), restored (1) or kept (2); by symmetry, in ascending order */
        do :: n < 3 && k < 2 -> k++
           :: n < 3 -> if :: k < 2 -> replace_volume(k) :: else fi; n++
           :: else -> break od;
        n = 0; k = 0 };
end: do :: atomic { !excused ->
        if :: n = 0 :: n = 1 :: n = 2 fi; first = (slow == n -> 3 : 0);
        if :: !node[n].up || (changes < CHANGES && slow != n && !SETTLED(n)) ->
              if :: k = 7 :: k = BIT(n)
                 :: LISTS > 2 -> k = 7 - BIT((n + 1) % 3) :: LISTS > 2 -> k = 7 - BIT((n + 2) % 3) fi;
              if :: node[n].up -> printf("@list %d %d\n", n, k); node[n].list = k; changes++
                 :: else -> d_step { start() } fi
           :: node[n].up && changes < CHANGES -> d_step { printf("@stop %d\n", n); stop(); changes++ }
           :: !node[n].up && changes < CHANGES -> changes++; if :: k = 0 :: k = 1 fi; d_step { replace_volume(k) }
           :: node[n].up && node[n].unverified && ALONE(n) -> /* RAFT.ADD of a fourth node, under 0.6.0 */
              printf("@add %d\n", n); node[n].members = node[n].members | 8
           :: SLOW && slow == 3 && node[n].up && !READY(n) -> slow = n
           :: node[n].up && !SETTLED(n) -> /* any probe may be lost */
              do :: k < 3 && MAY_PROBE(k) -> d_step { probe(k); k++ } :: k < 3 -> k++ :: else -> break od;
              if :: slow == n :: d_step { decide() } fi
           :: else
        fi;
        d_step { settle() } }
    od
}
