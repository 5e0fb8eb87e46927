"""`make safety`: a fault campaign on real nodes, fresh simulator seeds, and Redis as a control.

The clients, the cluster, the network, the peer proxy and the checkers come from tests/framework and the
simulator. README.md explains how to read the result.

    campaign        the command line, and the order and time budget of the phases
    faults          the fault schedule of each round, drawn from the seed
    rounds          runs one round: starts a system, injects the faults, and records the history
    resplock_nodes  the system under test: three resplock nodes
    workloads       its clients for waiting, lock types, retries, stale reads, expiry and redis-py's lock
    disks           file systems that can lose power
    clocks          wall clocks that can jump, with a workaround for libfaketime in faketime_site/
    mutants         real servers with a bug, which the campaign must detect
    redis_nodes     the control: a Redis primary, two replicas and three Sentinels
    checking        passes a history to the checkers, within their limits
    retries         merges the copies of a REQUEST, and checks that their results agree
    queue_order     checks that no waiter was overtaken
    double_grants   finds locks that were granted twice, without a search
    history_files   the file format of raw histories
    simulator       runs the simulator campaign
    results         what a run found
    verdict         the text verdict and the exit status
    report          the HTML report
"""
