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
-- Returns 1 if the key is reserved for the owner, 2 if the queue is full, or position().

-- Records the reservation and dequeues the owner. Also dequeues the previous owner, which may have
-- claimed the key while still queued.
local function record_reservation(request)
    local removed = redis.call('ZREM', request.queue, request.entry, request.earlier .. request.client)
    redis.call('HSET', request.polls, '@', request.entry)
    redis.call('EXPIRE', request.polls, '60')
    write_poll(request.polls, read_poll(request.polls, request.client), -removed, request.mode, request.at)
    return 1
end

local key, queue, polls = KEYS[1], KEYS[2], KEYS[3]
local request = read_request(queue, polls, ARGV)
-- A waiter that yields dates its poll ahead, and the key stays free until then.
if request.yields then request.at = string.format('%.0f', request.now + request.ttl) end
local held, failed = read_holder(key)
if failed then return failed end
if not held then forget_last(polls) end
-- Each poll renews QUEUE_TTL (60 s). Run EXPIRE before creating anything, so that a user without
-- this permission leaves no key without a TTL.
local polls_have_ttl = redis.call('EXPIRE', polls, '60') ~= 0
local was_in_use = polls_have_ttl

if request.earlier ~= '' and held == request.earlier then
    if not request.yields then
        redis.call('SET', key, request.owner, 'PX', request.ttl)
        return record_reservation(request)
    end
    redis.call('DEL', key)
    -- This may delete the hash, and its TTL with it.
    redis.call('HDEL', polls, '@')
    held, polls_have_ttl = false, false
elseif held == request.owner then
    -- A failed extension is harmless: no client relies on a reservation before claiming the key.
    if extend_ttl(key, request.ttl) ~= 0 then return record_reservation(request) end
    held = false
end
local score, entered = enter(request, polls_have_ttl)
if not score then return 2 end

-- Reserve a free key for the first live waiter, even if that is not the caller. An abandoned entry
-- never polls, and would otherwise block the queue; once woken, its client passes the key on.
local budget = not held and tonumber(request.max_skipped)
while budget and budget > 0 do
    local first = redis.call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local owner, client = split_entry(first[1])
    if first[1] == request.entry and not request.yields then
        redis.call('SET', key, owner, 'PX', request.ttl)
        return record_reservation(request)
    end
    local poll, age = read_poll(polls, client, request.now)
    -- The first waiter yields. A poll that is dated further ahead means that the clock was set back.
    if age and age < 0 and age >= -request.ttl then break end
    redis.call('ZREM', queue, first[1])
    local outcome = age and reserve(KEYS, first, owner, poll, request.ttl, request.channels)
    if outcome == 'served' then held = owner end
    if held or outcome == 'blocked' then break end
    suspend(polls, poll, 1)
    budget = budget - 1
end
if not held then redis.pcall('DEL', key) end

local before = redis.call('ZRANK', queue, request.entry)
local ahead = before > 0 and split_entry(redis.call('ZRANGE', queue, before - 1, before - 1)[1]) or ''
local left = held and redis.pcall('PTTL', key)
return position(before, score, entered, request.now, ahead, budget == 0, was_in_use, held or nil, left)
