"""Pipelines and overlapping peer sessions: the server's own transport and connections in the simulator.

    python -m tests.simulation.sim.pipelines --seeds 100    run a campaign
    python -m tests.simulation.sim.pipelines 17             replay one seed, with a readable trace

The nodes, disks and faults are those of the main simulator. Its model of a link is replaced with
`resplock.server.peers`, which runs on TCP connections that stall and break one at a time.

    scenario         one run, and the command line
    simulations      the base classes of the scenarios
    steady_scenario  the events under which healthy holders must keep their locks
    steady           those holders, and the load around them
    clients          RESP clients with ASYNCWAIT pipelines, which check their replies
    holders          RESP clients with connection-scoped locks, which check their beliefs
    watchers         the same for locks that expire, with CLIENT ALIVE
    links            the real links of each process, their faults, and their checks
    tcp              TCP connections in virtual time
    mutants          the controls: bugs that these runs must find
"""
