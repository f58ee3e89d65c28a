-- The commands of a reader. Readers share a lock's key under a constant value, and a sorted set maps each of them to its
-- deadline in ms on this node's clock. The key stays until every reader has left or expired.
-- KEYS: key, readers, and optionally the gate (claim) or the queue's hash (release).
-- ARGV: 'claim', 'extend', 'release' or 'count'; owner; TTL in ms; the most readers.
-- Replies as claim.lua, extend.lua and release.lua do, or with the number of readers.
local key, readers, action, owner, ttl = KEYS[1], KEYS[2], ARGV[1], ARGV[2], ARGV[3]
local call, SHARED = redis.call, 'redquorum:readers'
local held, failed = found(key)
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
    -- Without the set, nothing shows that the other readers have left.
    if not is_member and call('ZCARD', readers) == 0 then return 0 end
    call('ZREM', readers, owner)
    local latest = tonumber(call('ZREVRANGE', readers, '0', '0', 'WITHSCORES')[2] or -1)
    if latest >= now then
        -- The key may have been lengthened for a reader that has left. It ends with the last one that remains.
        if is_member then redis.pcall('PEXPIRE', key, string.format('%.0f', math.max(latest - now - 1, 1))) end
        return is_member and 1 or 0
    end
    call('DEL', key, readers)
    if not is_member then return 0 end
    return KEYS[3] and redis.pcall('EXISTS', KEYS[3]) == 1 and 2 or 1
end

if is_member then
    -- A full server refuses ZADD unless the script has written before. This write changes nothing.
    redis.pcall('ZREM', readers, '')
else
    -- The first bit of the gate's owner marks a writer.
    local gate = KEYS[3] and found(KEYS[3])
    if type(gate) == 'string' and string.find(gate, '^[89A-F]') then return refuse(KEYS[3], gate) end
    if held then
        local count, gone = call('ZCARD', readers), expired('8')
        -- Without the set, this reader would take itself for the last one and delete the key of the others.
        if count == 0 or count - #gone >= tonumber(ARGV[4]) then return refuse(key, held) end
        for _, member in ipairs(gone) do call('ZREM', readers, member) end
    else
        call('DEL', readers)
    end
end

-- The member comes first, so that a failure leaves no key that a release would not delete.
local deadline = string.format('%.0f', now + tonumber(ttl) + 1)
call('ZADD', readers, 'GT', deadline, owner)
local done = lengthen(readers, ttl)
if done == 1 then done = held and lengthen(key, ttl) or 0 end
if done ~= 0 or action == 'extend' then return done end
-- There is no key, or one of the two expired during this script.
if held then return refuse(key, held) end
call('SET', key, SHARED, 'PX', ttl)
return 1
