"""Compare resplock, Redis, RedisRaft and etcd in the configuration of docs/production.md.

`make bench-deployed` runs this benchmark. It needs OpenSSL's headers, Go, and a RedisRaft build with TLS.

All connections use TLS, also those between nodes, and clients log in as a user who is limited to a key
prefix. Connections are opened before the measurement starts. Every system is aged first, and resplock
again whenever its cached replies are about to expire, so that the results are those of the steady state.

    resplock    the commands of the official clients: on all nodes, on one follower, and on the leader
    Redis       the commands of redis-py's lock
    RedisRaft   the same, on the leader: followers redirect clients, except in an experimental mode
    etcd        a transaction and a delete, spread over all nodes

Three workloads run with 2 ms added to every sync, and then on new servers with the local disk as it is:

    connections   a closed loop on each number of connections; with slow syncs, on at most 256
    arrivals      an open loop with random (Poisson) arrivals at a moderate rate
    libraries     the Go SDK with PreferLeader, and redsync on RedisRaft

RedisRaft and etcd are measured only if their paths are given. If a system fails at a load point, as etcd
does when its requests time out, the tables say so. If its syncs were not delayed, the benchmark fails.
"""
