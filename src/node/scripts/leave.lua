-- Subtracts `count` entries from a client's poll record, and deletes the record if none remain.
-- A record is 'p' if the client polls or 'w' if it gets wake-ups, then the time of its last poll in
-- Unix ms (13 digits; dated ahead while its waiter yields), then its number of queue entries.
local function leave(polls, client, poll, count)
    local entries = tonumber(string.sub(poll, 15))
    -- Clients of the first release store no count. They may have more entries, so their record stays.
    if not entries then return end
    local others = entries - count
    if others < 1 then return redis.call('HDEL', polls, client) end
    redis.call('HSET', polls, client, string.sub(poll, 1, 14) .. others)
end

-- Marks a client as unresponsive until its next poll, and subtracts `count` entries. The remaining
-- count is kept, because the client may return while those entries are still queued.
local function suspend(polls, client, record, count)
    if not record then return end
    if #record == 14 then return redis.call('HDEL', polls, client) end
    leave(polls, client, 'w0000000000000' .. string.sub(record, 15), count)
end

-- Clears the last hand-over. Unless its recipient is the owner that `released` the key, the
-- reservation expired unclaimed, so that client is marked as unresponsive.
local function forget_last(polls, released)
    local last = redis.call('HGET', polls, '@')
    if not last then return end
    redis.call('HDEL', polls, '@')
    local client = string.sub(last, 33)
    if string.sub(last, 1, 32) ~= released then suspend(polls, client, redis.call('HGET', polls, client), 0) end
end
