-- The steps of a poll that queue.lua and slot_queue.lua share.

-- Names a poll's arguments. `mode` and `at` are for the client's poll record.
local function read_request(queue, polls, args)
    local now, time = read_clock()
    return {
        queue = queue, polls = polls, now = now, time = time, at = time[1] .. string.sub('00000' .. time[2], -6, -4),
        owner = args[1], client = args[2], entry = args[1] .. args[2], mode = args[3] == '1' and 'p' or 'w',
        earlier = args[4], score = args[5], ttl = args[6], capacity = args[7], channels = args[8],
        max_skipped = args[9], yields = args[10]
    }
end

-- Enqueues the owner, or gives it the previous owner's position, and records the client's poll.
-- Returns the entry's score and 1 or 0 for whether it is new, or nothing if the queue is full.
local function enter(request, polls_have_ttl)
    local queue, polls, entry, entered = request.queue, request.polls, request.entry, 0
    local score = redis.call('ZSCORE', queue, entry)
    if not score and request.earlier ~= '' then
        score = redis.call('ZSCORE', queue, request.earlier .. request.client)
        if score then
            redis.call('ZREM', queue, request.earlier .. request.client)
            redis.call('ZADD', queue, score, entry)
        end
    end
    if not score then
        if redis.call('ZCARD', queue) >= tonumber(request.capacity) then return end
        score, entered = request.score, 1
        if score == '' then
            score = request.time[1] * 1000000 + request.time[2]
            local last = redis.call('ZREVRANGE', queue, '0', '0', 'WITHSCORES')[2]
            if last then score = math.max(score, last + 1) end
        end
        redis.call('ZADD', queue, score, entry)
    end
    -- Each poll renews QUEUE_TTL (60 s). For speed, common commands get their numbers as strings.
    if redis.call('EXPIRE', queue, '60') == 0 then
        -- The queue expired during this script, and took the entry with it.
        entered = 1
        redis.call('ZADD', queue, score, entry)
        redis.call('EXPIRE', queue, 60)
    end
    local poll = read_poll(polls, request.client) or { client = request.client, entries = 1 - entered }
    write_poll(polls, poll, entered, request.mode, request.at)
    if not polls_have_ttl then redis.call('EXPIRE', polls, '60') end
    -- Unlike tonumber, this always gives an integer in Lua 5.4.
    return math.floor(score), entered
end

-- The reply to a waiter that stays queued: the fields of `Position`. `ahead` is '' for nobody. The
-- holder and its remaining ms (-1 if unknown) are absent if the key is free.
local function position(before, score, entered, now, ahead, unfinished, was_in_use, holder, left)
    if type(left) ~= 'number' then left = -1 end
    return { before, score, entered, now, ahead, unfinished and 1 or 0, was_in_use and 1 or 0, holder, holder and left }
end
