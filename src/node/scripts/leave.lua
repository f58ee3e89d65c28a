-- A part of queue.lua and hand_over.lua.
-- Removes `count` entries from a client's last look. A look is 'p' if the client polls or else 'w', the time in ms since
-- 1970 in 13 digits, and the number of its entries in the queue. A client without entries has no look.
local function leave(lives, client, look, count)
    local entries = tonumber(string.sub(look, 15))
    -- Clients of the first release store no count. They may have more entries, so their record stays.
    if not entries then return end
    local others = entries - count
    if others < 1 then return redis.call('HDEL', lives, client) end
    redis.call('HSET', lives, client, string.sub(look, 1, 14) .. others)
end
