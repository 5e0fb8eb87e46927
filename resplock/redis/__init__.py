"""Argument parsers that turn standard Redis commands into operations and queries.

Pure. Both `resp` (for clients) and `state` (for scripts) use these parsers, so a command behaves the same for
both. Error messages match Redis exactly, except for limits that Redis does not have.

    strings.py         SET, GET, INCR, EXPIRE and other string and generic key commands
    hashes.py          HSET, HGETALL, SADD and other commands on a single hash or set
    sets.py            SMOVE, SUNION, ZUNION and other commands on multiple sets or sorted sets
    pubsub.py          PUBLISH and SPUBLISH
    sorted_sets.py     ZADD, ZRANGE and other sorted set commands
    lists.py           LPUSH, LRANGE and other list commands
    blocking_pops.py   BLPOP and other blocking commands
    sorting.py         SORT and SORT_RO
    data_types.py      the combined grammars of hashes.py through sorting.py, and their feature levels
    keyspace.py        KEYS, SCAN, RANDOMKEY, FLUSHDB, OBJECT
    payloads.py        DUMP and RESTORE payloads: string encodings, RDB version and checksum
    rdb_values.py      the RDB encoding of each data type
    packed.py          listpack, ziplist and intset decoders
    value_arguments.py which arguments are values, and so may fill a whole command
    key_access.py      which commands read or write their keys, for ACL checks
    unsupported.py     unsupported Redis commands, with the reasons
"""
