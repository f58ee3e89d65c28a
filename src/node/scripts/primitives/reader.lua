-- All read lock operations. Readers hold the lock's key with a constant value, and a sorted set
-- maps each reader to its deadline in ms on this node's clock. The key stays until every reader has
-- left or expired.
-- KEYS: key, readers, and optionally the gate (claim) or the queue's hash (release).
-- ARGV: 'claim', 'extend', 'release' or 'count'; owner; TTL in ms; maximum number of readers.
-- Returns the same as claim.lua, extend.lua or release.lua, or the number of readers.
local key, readers, action, owner, ttl = KEYS[1], KEYS[2], ARGV[1], ARGV[2], ARGV[3]
local call, SHARED = redis.call, 'redquorum:readers'
local held, failed = read_holder(key)
if failed then return failed end

local function refuse(name, value)
    local left = action == 'claim' and redis.pcall('PTTL', name)
    return { value, type(left) == 'number' and left or -1 }
end
if held ~= SHARED then
    if action == 'count' then return 0 end
    if held then return refuse(key, held) end
    if action ~= 'claim' then return 0 end
end

local time = call('TIME')
local now = tonumber(time[1]) * 1000 + math.floor(tonumber(time[2]) / 1000)
local function expired(most)
    return call('ZRANGE', readers, '-inf', string.format('(%.0f', now), 'BYSCORE', 'LIMIT', '0', most)
end
if action == 'count' then return call('ZCARD', readers) - #expired(ARGV[4]) end

local is_member = held and tonumber(call('ZSCORE', readers, owner) or -1) >= now
if action == 'extend' and not is_member then return 0 end

if action == 'release' then
    -- If the set of readers is missing, for example after eviction, others may still hold the lock.
    -- Keep the key.
    if not is_member and call('ZCARD', readers) == 0 then return 0 end
    call('ZREM', readers, owner)
    local latest = tonumber(call('ZREVRANGE', readers, '0', '0', 'WITHSCORES')[2] or -1)
    if latest >= now then
        -- The departing reader may have had the latest deadline. Shorten the key's TTL to the
        -- latest remaining one.
        if is_member then redis.pcall('PEXPIRE', key, string.format('%.0f', math.max(latest - now - 1, 1))) end
        return is_member and 1 or 0
    end
    call('DEL', key, readers)
    if not is_member then return 0 end
    return KEYS[3] and redis.pcall('EXISTS', KEYS[3]) == 1 and 2 or 1
end

if is_member then
    -- At maxmemory, ZADD is refused unless the script has already written, so do a no-op write.
    redis.pcall('ZREM', readers, '')
else
    -- Refuse new readers if a writer holds the gate. A writer's owner has its top bit set.
    local gate = KEYS[3] and read_holder(KEYS[3])
    if type(gate) == 'string' and string.find(gate, '^[89A-F]') then return refuse(KEYS[3], gate) end
    if held then
        local count, stale = call('ZCARD', readers), expired('8')
        -- Refuse if the set of readers is full, or is missing although the key exists. In the
        -- second case this reader would later delete the key while others still hold it.
        if count == 0 or count - #stale >= tonumber(ARGV[4]) then return refuse(key, held) end
        for _, member in ipairs(stale) do call('ZREM', readers, member) end
    else
        call('DEL', readers)
    end
end

-- Add the member before the key, so that a failure cannot leave a key that no release would delete.
local deadline = string.format('%.0f', now + tonumber(ttl) + 1)
call('ZADD', readers, 'GT', deadline, owner)
local done = extend_ttl(readers, ttl)
if done == 1 then done = held and extend_ttl(key, ttl) or 0 end
if done ~= 0 or action == 'extend' then return done end
-- The key is absent, or the key or the set expired during this script.
if held then return refuse(key, held) end
call('SET', key, SHARED, 'PX', ttl)
return 1
