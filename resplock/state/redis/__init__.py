"""Handlers that apply Redis commands to the state machine.

Pure. A string key is a lock, and its value is the lock's owner.

    keys/            SET, GET, DEL, EXPIRE and other string and generic key commands
    answers          constant answers, such as OK and nil
    lcs              LCS
    fencing_tokens   INCR on Redisson's fencing token keys
    keyspace         KEYS, SCAN, RANDOMKEY, FLUSHDB, OBJECT
    pubsub           PUBLISH
    transactions     MULTI, EXEC and WATCH

    data_types       the combined handlers of the collection modules in this group
    elements         helpers shared by all collection types
    hashes           HSET, SADD and other commands on a single hash or set
    sets             SMOVE, SUNION, ZUNION and other commands on multiple sets or sorted sets
    sorted_sets      ZADD, ZRANGE and other sorted set commands
    lists            LPUSH, LRANGE and other list commands
    multi_pops       LMPOP, ZMPOP
    blocking_pops    BLPOP and other blocking commands
    random_elements  SPOP, SRANDMEMBER, HRANDFIELD, ZRANDMEMBER
    element_scans    HSCAN, SSCAN, ZSCAN
    sorting          SORT

    scripts          EVAL, FCALL, SCRIPT and FUNCTION
    script_commands  `redis.call`: allowed commands and their costs
    script_replies   conversion of answers to script replies
    native           Python implementations of common lock scripts, defined in
                     native_strings, native_hashes and native_read_locks
"""
