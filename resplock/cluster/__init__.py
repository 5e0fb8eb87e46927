"""A cluster as its operator sees it: the addresses of its nodes, and their combined status.

Pure. The rules that form and change a cluster are in `server/membership/` and `node/cluster/`.

    addresses.py  parses and formats node addresses and `--cluster` lists
    status.py     aggregates the members' RAFT.STATUS replies
"""
