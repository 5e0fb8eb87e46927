"""Benchmarks. The main ones are `compare` (throughput versus Redis), `locks` (client CPU cost) and `scale`
(memory and restart time).

Each top-level module, and each of `contention`, `deployed`, `endurance`, `instructions` and `width`, is a
program for `python -m`. The other packages are their parts:

    systems       the servers and clusters under test, and their networks
    launchers     run `resplock` with instrumentation, or as the pure-Python build
    clients       clients and load generators
    measurements  groups of measurements that are part of a larger benchmark
    output        tables, charts and stored results
"""
