"""Compare resplock with RedisRaft and Redis on many kinds of load, and print the ratios, worst first.

`make bench-width` runs this benchmark. Each cluster has three nodes, and 64 connections to its leader. Redis
has `appendfsync always`. The systems take turns in short rounds, and each ratio is within one round.

The commands of the lock libraries are recorded from the installed libraries when they are first needed,
which takes npm, Go, a JDK with Maven, and PHP with phpredis. Every reply is checked: an error or a failed
acquire fails that load on that system. The exit status is 1 if a load cannot be recorded, or fails on this
checkout.
"""
