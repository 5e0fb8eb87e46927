"""The deterministic simulator: complete nodes in virtual time, with fault injection.

    python -m tests.simulation.sim --seeds 200    run a campaign, and list any failed seeds
    python -m tests.simulation.sim 17             replay one seed, with a readable trace
    python -m tests.simulation.sim.mutants NAME   check that a mutant is detected

README.md describes the phases of a run, and spec/rules.md lists the rules by number (I1, H1, pitfall 1).

The seed determines everything: the settings, the workload, and which faults occur when. Nothing depends on a
real clock, set order or `hash()`, so a run is byte-for-byte identical on any machine.

Running:

    simulation       one run: faults, recovery, convergence
    report           the result of a run
    campaign         the command line of all simulators, which runs many seeds
    outcomes         what a long campaign must reach
    knobs            the parameters of a run
    swarm            draws them from a seed
    scenarios        sets of knobs for short runs that provoke one thing
    small_limits     the internal limits that a seed lowers
    scripted_log     passes scripted entries to a checker, for the tests of the checkers

Packages:

    environment      virtual time, machines, disks, the network, and their faults
    workloads        the clients, some with their own checks
    checkers         the invariants, the reference model and the linearizability checker
    mutants          bugs that the checkers must detect
    joining          a separate, lighter simulator for cluster formation, --auto-join and restores
    pipelines        the real peer links and ASYNCWAIT pipelines on these nodes, under connection faults
    client           the real Python client on these nodes, checked by what it tells its applications
"""
