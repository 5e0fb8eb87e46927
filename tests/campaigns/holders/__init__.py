"""The holders drill: healthy clients keep their locks and connections, except as docs/disruptions.md allows.

table       parses the table of that page
security    the TLS settings and the users of the nodes and their clients
clients     the clients whose locks and connections are at stake
applications   processes that hold many locks, with each of the four official clients
lock_types  the types and sizes of those locks
monitor     measures the latency of short commands and each node's apply lag, and sends steady writes
site        one cluster with its clients, and the record of what happened to them
throttle    limits the nodes' CPU time
events      what happens to the cluster, one event for each row of the table
verdict     compares a record with its row
__main__    the command line of `make holders`
"""
