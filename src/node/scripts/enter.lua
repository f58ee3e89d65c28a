-- Follows queue.lua and slot_queue.lua. Gives the owner an entry, or that of the earlier owner, and records its client's poll.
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
if redis.call('EXPIRE', queue, 60) == 0 then
    -- The queue has just expired, and this entry is gone with it.
    entered = 1
    redis.call('ZADD', queue, score, member)
    redis.call('EXPIRE', queue, 60)
end
local looked = redis.call('HGET', lives, client)
redis.call('HSET', lives, client, looks .. (looked and string.sub(looked, 15) + entered or 1))
if ends == 0 then redis.call('EXPIRE', lives, 60) end
