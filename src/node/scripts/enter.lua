-- Continues queue.lua and slot_queue.lua. Enqueues the owner, or gives it the previous owner's
-- position, and records the client's poll.
local entered = 0
local score = redis.call('ZSCORE', queue, member)
if not score and earlier ~= '' then
    score = redis.call('ZSCORE', queue, earlier .. client)
    if score then
        redis.call('ZREM', queue, earlier .. client)
        redis.call('ZADD', queue, score, member)
    end
end
if not score then
    if redis.call('ZCARD', queue) >= tonumber(ARGV[7]) then return 2 end
    entered = 1
    score = ARGV[5]
    if score == '' then
        score = time[1] * 1000000 + time[2]
        local last = tonumber(redis.call('ZREVRANGE', queue, 0, 0, 'WITHSCORES')[2])
        if last and last >= score then score = last + 1 end
    end
    redis.call('ZADD', queue, score, member)
end
-- Each poll renews QUEUE_TTL (60 s).
if redis.call('EXPIRE', queue, 60) == 0 then
    -- The queue expired during this script, and took the entry with it.
    entered = 1
    redis.call('ZADD', queue, score, member)
    redis.call('EXPIRE', queue, 60)
end
local last_poll = redis.call('HGET', polls, client)
redis.call('HSET', polls, client, poll_prefix .. (last_poll and string.sub(last_poll, 15) + entered or 1))
if polls_existed == 0 then redis.call('EXPIRE', polls, 60) end
