"""Compare the Java SDK with the Go SDK and Redisson on one three-node cluster, with TLS and a password.

`make bench-java` runs this benchmark. It needs Go, a JDK and Maven.

Each library runs in one process for the whole benchmark, with default JVM options, and is connected to the
leader. After a warm-up for the JIT compiler, the libraries take turns in alternating order. A cycle is one
acquire and one release, and a handoff is a grant to another client than the previous holder. The CPU time
is that of the client's whole process. Each ratio is the median of the per-round ratios.

A driver takes the arguments ADDRESS CA_FILE USER PASSWORD KEY. For each input line THREADS IS_HOT SECONDS,
it prints CYCLES HANDOFFS. On a hot lock, each thread has a client of its own. Otherwise, the threads share
one client, and each has a lock of its own.
"""
