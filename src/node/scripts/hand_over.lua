-- Releases a key, and hands it over to the first live waiter if there is one. Also removes the
-- owner's own queue entry, so waiters use this script to leave.
-- KEYS: key, queue, polls.
-- ARGV: owner, client, reservation TTL in ms, wake-up channel prefix, maximum dead entries to skip.
--   If that many are skipped, the key stays free, and a waiter's next poll continues the search.
-- Returns 1 if deleted, 2 if handed over, 0 if the key was absent, or { holder, -1 }. A third
-- element, 1, tells an owner that was not queued that others wait.
-- nobody_waits.lua runs first, and sets `mine` (whether the key has this owner) and `exists`
-- (the reply to EXISTS on the queue: 0, 1 or an error). Reading them again would cost two commands.
-- luacheck: read globals mine exists

-- Reserves the key for the first live waiter, and returns true if there was one.
local function hand_over(keys, released, ttl, channels, budget)
    local queue, polls = keys[2], keys[3]
    forget_last(polls, released)
    local now = read_clock()
    repeat
        local first = redis.call('ZPOPMIN', queue)
        if not first[1] then break end
        local owner, client = split_entry(first[1])
        local poll, is_live = read_poll(polls, client, now)
        local outcome = is_live and reserve(keys, first, owner, poll, ttl, channels)
        if outcome and outcome ~= 'dead' then return outcome == 'served' end
        suspend(polls, poll, 1)
        budget = budget - 1
    until budget == 0
end

local key, queue, polls, owner, client = KEYS[1], KEYS[2], KEYS[3], ARGV[1], ARGV[2]
local held, failed = owner, nil
if not mine then held, failed = read_holder(key) end
if failed then return failed end

-- The release must work even at maxmemory, or if the queue is forbidden or has the wrong type.
local removed = exists == 1 and redis.pcall('ZREM', queue, owner .. client)
local ok, handed_over = removed == 0, nil
if removed == 1 then ok = pcall(function() write_poll(polls, read_poll(polls, client), -1) end) end
if held and held ~= owner then
    -- If the server temporarily rejects writes, the entry is still queued, so the client must retry.
    local refused, find = type(removed) == 'table' and removed.err, string.find
    local is_temporary = refused and (find(refused, 'MISCONF') or find(refused, 'NOREPLICAS') or find(refused, 'READONLY'))
    return is_temporary and removed or { held, -1, removed == 0 and 1 or nil }
end
if not held and exists ~= 1 then
    -- Remove the record of an unclaimed hand-over.
    if exists == 0 then redis.pcall('DEL', polls) end
    return 0
end
if ok then ok, handed_over = pcall(hand_over, KEYS, owner, ARGV[3], ARGV[4], ARGV[5]) end
if ok and handed_over then return held and 2 or 0 end
redis.call('DEL', key)
return held and 1 or 0
