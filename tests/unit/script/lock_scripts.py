"""Lua scripts that behave like those of popular lock libraries, and that `Store` can run."""

COMPARE_AND_DELETE = """
if redis.call("get", KEYS[1]) == ARGV[1] then
    return redis.call("del", KEYS[1])
else
    return 0
end
"""
"""Redlock ports, ShedLock, Laravel, and most of the others."""

COMPARE_AND_PEXPIRE = """
if redis.call("get", KEYS[1]) == ARGV[1] then
    return redis.call("pexpire", KEYS[1], ARGV[2])
end
return 0
"""

REDIS_PY_EXTEND = """
local value = redis.call('get', KEYS[1])
if not value or value ~= ARGV[1] then return 0 end
local left = redis.call('pttl', KEYS[1])
if left < 0 then left = 0 end
local wanted = ARGV[2]
if ARGV[3] == '0' then wanted = ARGV[2] + left end
redis.call('pexpire', KEYS[1], wanted)
return 1
"""

REDSYNC_RELEASE = """
local value = redis.call("GET", KEYS[1])
if value == ARGV[1] then
    return redis.call("DEL", KEYS[1])
elseif value == false then
    return -1
else
    return 0
end
"""

NODE_REDLOCK_ACQUIRE = """
for i, key in ipairs(KEYS) do
    if redis.call("exists", key) == 1 then return 0 end
end
for i, key in ipairs(KEYS) do
    redis.call("set", key, ARGV[1], "PX", ARGV[2])
end
return #KEYS
"""

NODE_REDLOCK_RELEASE = """
local count = 0
for i, key in ipairs(KEYS) do
    if redis.call("get", key) == ARGV[1] then
        redis.pcall("del", key)
        count = count + 1
    end
end
return count
"""

AIOREDLOCK_SET = """
local found = redis.call('get', KEYS[1])
if not found or found == ARGV[1] then
    return redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2])
else
    return redis.error_reply('ERROR')
end
"""

SHERLOCK_ACQUIRE = """
local got = redis.call('setnx', KEYS[1], ARGV[1])
if got == 1 and tonumber(ARGV[2]) ~= nil then
    redis.call('expire', KEYS[1], ARGV[2])
end
return got
"""

SPRING_OBTAIN = """
local holder = redis.call('GET', KEYS[1])
if holder == ARGV[1] then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
    return true
elseif not holder then
    redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
    return true
end
return false
"""

LOCK_STATE = "return { redis.call('get', KEYS[1]), redis.call('pttl', KEYS[1]) }"

REDISLOCK_MIN_TTL = """
local values = redis.call("mget", unpack(KEYS))
local least = -3
for i, _ in ipairs(KEYS) do
    if values[i] ~= ARGV[1] then return nil end
    local ttl = redis.call("pttl", KEYS[i])
    if least == -3 or ttl < least then least = ttl end
end
return least
"""
