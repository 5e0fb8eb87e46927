"""The access control matrix: revokes access on real nodes in every state, and checks who can still get in.

cases      the dimensions, and a selection of cases that covers all their pairs
oracle     what docs/users.md promises for a case
scenario   brings a node into a case's state, and observes its clients
degraded   makes a server stuck or diverged
mutants    servers with the access control bugs of earlier releases, as controls
"""
