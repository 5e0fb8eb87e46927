"""Count the user-space instructions per cycle of a real three-node cluster, with valgrind's callgrind.

`make bench-instructions` runs this benchmark, on the loads of `make bench-width`. Unlike a time, a count
barely depends on what else the machine does, because the clients move in lockstep and the nodes' clock is
virtual. It omits the kernel and cache misses, so confirm a gain with `make bench-width` and `--checkout`.

The exit status is 1 if `--check` finds a count that has risen, and 2 if a load fails or cannot be compared.
"""
