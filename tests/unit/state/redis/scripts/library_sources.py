"""Lua scripts modeled on those of lock libraries. More are in `tests.unit.script.lock_scripts`."""

REDLOCK_RB_LOCK = """
    if (redis.call("exists", KEYS[1]) == 0 and ARGV[3] == "yes")
            or redis.call("get", KEYS[1]) == ARGV[1] then
        return redis.call("set", KEYS[1], ARGV[1], "PX", ARGV[2])
    end
"""
AIOREDLOCK_UNSET = """
    local found = redis.call('get', KEYS[1])
    if not found then
        return redis.status_reply('OK')
    elseif found == ARGV[1] then
        return redis.call('del', KEYS[1])
    else
        return redis.error_reply('ERROR')
    end
"""
AIOREDLOCK_TTL = """
    local found = redis.call('get', KEYS[1])
    if not found then
        return redis.error_reply('ERROR')
    elseif found == ARGV[1] then
        return redis.call('TTL', KEYS[1])
    end
    return redis.error_reply('ERROR')
"""
POTTERY_ACQUIRED = """
    if redis.call('get', KEYS[1]) == ARGV[1] then
        local ttl = redis.call('pttl', KEYS[1])
        return (ttl > 0) and ttl or 0
    else
        return 0
    end
"""
SHERLOCK_RENEW = """
    local result = 0
    if redis.call('GET', KEYS[1]) == ARGV[1] then
        if ARGV[2] ~= 'None' then
            result = redis.call('EXPIRE', KEYS[1], ARGV[2])
        else
            redis.call('PERSIST', KEYS[1])
            result = 1
        end
    end
    return result
"""
NODE_REDLOCK_EXTEND = """
    for i, key in ipairs(KEYS) do
        if redis.call("get", key) ~= ARGV[1] then
            return 0
        end
    end
    for i, key in ipairs(KEYS) do
        redis.call("set", key, ARGV[1], "PX", ARGV[2])
    end
    return #KEYS
"""
REDLOCK_NET_EXTEND = """
    local held = redis.call('get', KEYS[1])
    if held == false then
        return redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2]) and 1 or 0
    elseif held == ARGV[1] then
        return redis.call('pexpire', KEYS[1], ARGV[2])
    else
        return -1
    end
"""
REDSYNC_TOUCH_OR_SET = """
    if redis.call("GET", KEYS[1]) == ARGV[1] then
        return redis.call("PEXPIRE", KEYS[1], ARGV[2])
    elseif redis.call("SET", KEYS[1], ARGV[1], "PX", ARGV[2], "NX") then
        return 1
    else
        return 0
    end
"""
REDISLOCK_OBTAIN = """
    local function mine()
        local length = tonumber(ARGV[2])
        for i, key in ipairs(KEYS) do
            if redis.call("getrange", key, 0, length - 1) ~= string.sub(ARGV[1], 1, length) then
                return false
            end
        end
        return true
    end
    local pairs_to_set = {}
    for i, key in ipairs(KEYS) do
        table.insert(pairs_to_set, key)
        table.insert(pairs_to_set, ARGV[1])
    end
    if redis.call("msetnx", unpack(pairs_to_set)) ~= 1 then
        if mine() == false then
            return false
        end
        redis.call("mset", unpack(pairs_to_set))
    end
    for _, key in ipairs(KEYS) do
        redis.call("pexpire", key, ARGV[3])
    end
    return redis.status_reply("OK")
"""
REDISLOCK_RELEASE = """
    local values = redis.call("mget", unpack(KEYS))
    for i, _ in ipairs(KEYS) do
        if values[i] ~= ARGV[1] then
            return false
        end
    end
    for _, key in ipairs(KEYS) do
        if redis.call("del", key) ~= 1 then
            return redis.error_reply("cannot delete " .. key)
        end
    end
    return redis.status_reply("OK")
"""
SPRING_UNLOCK = """
    local holder = redis.call('GET', KEYS[1])
    if holder == ARGV[1] then
        redis.call('UNLINK', KEYS[1])
        return true
    end
    return false
"""
LARAVEL_REFRESH = """
    if redis.call('get', KEYS[1]) == ARGV[1] then
        if tonumber(ARGV[2]) > 0 then
            return redis.call('expire', KEYS[1], ARGV[2])
        end
        redis.call('persist', KEYS[1])
        return 1
    end
    return 0
"""
RQ_SCHEDULER = """
    local held = redis.call('get', KEYS[1])
    if held == ARGV[1] then
        redis.call('expire', KEYS[1], ARGV[2])
        return 2
    elseif not held then
        redis.call('set', KEYS[1], ARGV[1], 'EX', ARGV[2])
        return 1
    end
    return 0
"""
RUEIDISLOCK_EXTEND = """
    if redis.call("GET", KEYS[1]) == ARGV[1] then
        return redis.call("PEXPIREAT", KEYS[1], ARGV[2])
    end
    return 0
"""
NEXT_ID = """
    local now = tonumber(redis.call('get', KEYS[1]))
    local next = tonumber(ARGV[1])
    if now == nil or now < next then
        redis.call('set', KEYS[1], next)
        return next
    end
    return nil
"""
INCREMENT_AND_EXPIRE = """
    local now = redis.call("incrby", KEYS[1], ARGV[1])
    if tonumber(now) == tonumber(ARGV[1]) then
        redis.call("expire", KEYS[1], ARGV[2])
    end
    return now
"""

FENCED_LOCK_ACQUIRE = b"""
if redis.call('exists', KEYS[1]) == 1 and redis.call('hexists', KEYS[1], ARGV[1]) == 0 then
    return -1
end
local token = redis.call('incr', KEYS[2])
redis.call('hincrby', KEYS[1], ARGV[1], 1)
redis.call('pexpire', KEYS[1], 30000)
return token
"""
"""Redisson's RFencedLock. The keys are the lock and its token counter."""
