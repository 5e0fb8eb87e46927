"""The deterministic simulator: whole nodes in virtual time, and everything that may go wrong.

    python -m tests.sim --seeds 200          a campaign: exit status 1 names the seeds that failed
    python -m tests.sim 17                   replay one seed, with a readable trace
    python -m tests.sim.mutants              which seed catches which planted bug

tests/README.md lists the rules by their numbers (I1, H1, pitfall 1), and says how to read a run.

One seed decides everything: what the world is like, which kinds of faults strike and how often, and
when. Nothing reads a clock, a set's order or a hash, so a run is the same byte for byte anywhere.

    world        virtual time: a heap of events, streams of chance, the trace
    knobs        what a seed's world is like
    disk         what a server finds again after a crash
    host         a machine, and the process on it, which drives a real Node as the runtime does
    network      links between hosts: loss, delay, order, partitions
    transfer     snapshots on their way from one host to another
    clients      programs that take locks, and wait in line for them
    asking       of which kind, and how
    strings      how programs take locks that were written for Redis
    jobs         programs that hand on work through lists, and what must hold of it
    libraries    programs that lock with hashes and sorted sets, as Redisson and Symfony do;
                 library_scripts, how they do it; elements, what must hold of such locks
    members      programs that act in the names of users, whose permissions change meanwhile
    faults       what strikes, when; and the operator who mends it
    images       several machines restart from disk images of different ages
    safety       what must hold at every entry, on every replica (I1 to I12, Raft's own)
    skips        snapshots around skipped commands, and the invariant that no replica keeps their effect
    entry        what one entry of the log was
    locks        the naive model of the lock table beside the real one
    history      what clients saw, and what must hold of it (H1 to H9)
    linearizable whether one lock can explain what clients saw of it
    simulation   one seed: faults, then healing, then rest
    campaign     many seeds
    mutants      planted bugs, and the seeds that catch them; each mutants_* has those of one subject;
                 planting, how it is done
"""
