"""The overload drill: redis-benchmark and `redis-cli --pipe` against three real nodes on loopback.

loads       the fixed loads, the random sample, and the steps of `--find-limit`
generators  runs the Redis tools that produce a load
drill       runs one load on a new cluster, and checks the result
mutants     broken servers that the drill must detect
__main__    the command line of `make overload`
"""
