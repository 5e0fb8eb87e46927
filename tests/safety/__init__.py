"""`make safety`: a fault campaign on real nodes, fresh simulator seeds, and Redis as a control.

The clients, the cluster, the network and the checkers are those of tests/e2e and tests/sim. docs/safety.md
explains how to read the result.

    campaign        the command line, and the order and time budget of the phases
    faults          the fault schedule of each round, drawn from the seed
    rounds          runs one round: starts a system, injects the faults, and records the history
    resplock_nodes  the system under test: three resplock nodes
    redis_nodes     the control: a Redis primary, two replicas and three Sentinels
    checking        passes a history to the checkers, within a time limit
    double_grants   finds an example of a lock that was granted twice in a rejected history
    history_files   the file format of raw histories
    simulator       runs the simulator campaign
    results         what a run found
    verdict         the text verdict and the exit status
    report          the HTML report
"""
