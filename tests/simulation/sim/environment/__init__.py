"""The simulated environment, and its faults.

world            virtual time, random streams and the trace
host             a machine, and the process that runs the server's `TurnDriver` on it
disk             a disk, and what survives a crash
frontend         the server's own client connections, on a process
local_client     a RESP client of those connections
access_control   the server's own permission and login checks, around a process
network          peer links with loss, delay, reordering, limited bandwidth and partitions
transfer         snapshot transfers
faults           fault injection, and the operator who repairs the cluster
disk_images      a fault: several machines restart from stale disk images
lost_votes       a fault: a server restarts from an image that lacks only its latest vote
late_replies     a fault: a new leader gets its predecessor's replies just before its first commit
stored_logs      the logs and snapshots that an old release left on the disks
phase            the base of the next two
slow_disks       a phase that demands liveness with slow disks (I80 to I86, I95)
slow_links       a phase that demands liveness with slow and long links (I96, I97)
canary           a canary key that faults corrupt on one replica
leader_priorities  a preferred node that crashes in a loop, and the checks of transfers (I30 to I33)
"""
