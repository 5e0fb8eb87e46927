"""The Python client that ships, in the simulator, checked by what it tells its applications.

    python -m tests.simulation.sim.client --seeds 200    random applications under all faults
    python -m tests.simulation.sim.client 17             replay one seed, with a readable trace
    python -m tests.simulation.sim.client --sweep        short scripts, with each fault at each point in turn

The sync and asyncio lock classes, their connection handling and redis-py run unmodified in virtual time. They
talk RESP to the server's own connection layer, on the nodes of the main simulator. The oracles are
those of `tests.framework.beliefs`.

    seeds         a random run
    sweep         the scripts, and the search over their fault points
    campaign      the command line
    mutants       the controls: bugs that these runs must find

    cluster       one run: nodes, applications, and the final checks
    application   a process that uses locks, and reports its beliefs
    recipes       applications that send commands which the lock classes do not
    plans         the fault points, and the choice of a fault for each
    runtime       the client's runtimes, with a fault point at each effect
    sockets       TCP connections, and their faults
    loop          the event loop
    threads       threads and blocking sockets, on that loop
"""
