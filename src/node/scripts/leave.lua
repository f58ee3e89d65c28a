-- A part of queue.lua and hand_over.lua.
-- Removes `count` entries from a client's poll record. That is 'p' if the client polls or else 'w', the time in ms since
-- 1970 in 13 digits, and the number of its entries in the queue. A client without entries has no record.
local function leave(lives, client, look, count)
    local entries = tonumber(string.sub(look, 15))
    -- Clients of the first release store no count. They may have more entries, so their record stays.
    if not entries then return end
    local others = entries - count
    if others < 1 then return redis.call('HDEL', lives, client) end
    redis.call('HSET', lives, client, string.sub(look, 1, 14) .. others)
end

-- Marks a client as unresponsive until its next poll, and removes `count` of its entries. The number of the others stays:
-- the client may return while they are still queued.
local function suspend(lives, client, record, count)
    if not record then return end
    if #record == 14 then return redis.call('HDEL', lives, client) end
    leave(lives, client, 'w0000000000000' .. string.sub(record, 15), count)
end

-- Forgets the last hand-over. Unless its owner is `released`, it was not claimed in time, and its client is unresponsive.
local function forget_last(lives, released)
    local last = redis.call('HGET', lives, '@')
    if not last then return end
    redis.call('HDEL', lives, '@')
    local client = string.sub(last, 33)
    if string.sub(last, 1, 32) ~= released then suspend(lives, client, redis.call('HGET', lives, client), 0) end
end
