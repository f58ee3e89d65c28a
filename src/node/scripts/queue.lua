-- Enters or polls a key's queue, or takes over a previous owner's entry and reservation.
-- KEYS: key, queue, polls.
-- ARGV:
-- - 1: owner
-- - 2: client
-- - 3: '1' if the client gets no wake-ups
-- - 4: previous owner, or ''
-- - 5: previous score, or ''
-- - 6: reservation TTL in ms
-- - 7: maximum queue length
-- - 8: wake-up channel prefix
-- - 9: maximum dead entries to skip
-- - 10: present if the waiter yields: it queues instead of taking over the reservation
-- Returns 1 if the key is reserved for the owner, or 2 if the queue is full. Otherwise returns:
-- - 1: the number of entries ahead
-- - 2: the entry's score
-- - 3: 1 if the entry is new
-- - 4: this node's time in ms
-- - 5: the owner of the entry directly ahead, or ''
-- - 6, 7: the holder and its remaining ms. If the key is free, both are absent, or field 6 is 1 to
--   say that more dead entries may be ahead and the client must poll again.
local key, queue, polls = KEYS[1], KEYS[2], KEYS[3]
local owner, client, earlier, hand_over = ARGV[1], ARGV[2], ARGV[4], ARGV[6]
local member, yields = owner .. client, ARGV[10]
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local held, failed = read_holder(key)
if failed then return failed end

if held == false then forget_last(polls) end
-- Each poll renews QUEUE_TTL (60 s). Run EXPIRE before creating anything, so that a user without
-- this permission leaves no key without a TTL.
local polls_existed = redis.call('EXPIRE', polls, 60)
-- A waiter that yields dates its poll ahead, and turn.lua leaves the key free until then.
local poll_prefix = (ARGV[3] == '1' and 'p' or 'w') .. string.format('%.0f', yields and now + hand_over or now)

-- Records the reservation and dequeues the owner. Also dequeues the previous owner, which may have
-- claimed the key while still queued.
local function record_reservation()
    local removed = redis.call('ZREM', queue, member, earlier .. client)
    redis.call('HSET', polls, '@', member)
    redis.call('EXPIRE', polls, 60)
    local last_poll = redis.call('HGET', polls, client)
    if last_poll then leave(polls, client, poll_prefix .. string.sub(last_poll, 15), removed) end
    return 1
end
if earlier ~= '' and held == earlier then
    if not yields then
        redis.call('SET', key, owner, 'PX', hand_over)
        return record_reservation()
    end
    redis.call('DEL', key)
    -- This may delete the hash, so enter.lua must set its TTL again.
    redis.call('HDEL', polls, '@')
    held, polls_existed = false, 0
end
if held == owner then
    -- A failed extension is harmless, because no client relies on a reservation before claiming the
    -- key.
    if extend_ttl(key, hand_over) ~= 0 then return record_reservation() end
    held = false
end
