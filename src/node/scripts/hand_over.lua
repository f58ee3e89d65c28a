-- Release a key on a node that may keep a queue for it. The first live waiter gets the key. Without one, the key is
-- deleted. It also takes the owner's own entry out of the queue, so a waiter leaves by this script.
-- KEYS: key, queue, lives. ARGV: owner, client, length of a hand-over in ms, the prefix of the clients' channels, the
-- most dead entries to skip. If that limit is reached, the key stays free, and the next poll skips more.
-- The part before this one, nobody_waits.lua, finds out whether the key is `mine` and whether the queue `exists`.
-- Returns 1 if deleted, 2 if handed over, 0 if the key was absent, or { found value, -1 }.
local key, queue, lives = KEYS[1], KEYS[2], KEYS[3]
local owner = ARGV[1]
local held, failed = owner, nil
if not mine then held, failed = found(key) end
if failed then return failed end

-- A user that may not read the queue has no waiters here, and must still be able to release.
if exists ~= 1 then
    if held == false then
        -- What is left of a hand-over that no client claimed.
        if exists == 0 then redis.pcall('DEL', lives) end
        return 0
    end
    if held ~= owner then return { held, -1 } end
    redis.call('DEL', key)
    return 1
end

-- Takes the owner out of the queue, and gives the key to the first live waiter. Returns true if there was one.
local refused
local function hand_over()
    local gone = redis.pcall('ZREM', queue, owner .. ARGV[2])
    if type(gone) == 'table' then
        refused = gone.err
        return
    end
    local look = gone == 1 and redis.call('HGET', lives, ARGV[2])
    if look then leave(lives, ARGV[2], look, 1) end
    if held and held ~= owner then return end

    forget_last(lives, owner)
    local time = redis.call('TIME')
    local now = time[1] * 1000 + math.floor(time[2] / 1000)
    for passed = 1, tonumber(ARGV[5]) do
        local first = redis.call('ZPOPMIN', queue)
        local member = first[1]
        if not member then break end
        local client = string.sub(member, 33)
        local look = redis.call('HGET', lives, client)
        if look and now - tonumber(string.sub(look, 2, 14)) <= 3000 then
            local next = string.sub(member, 1, 32)
            redis.pcall('HSET', lives, '@', member)
            leave(lives, client, look, 1)
            local set = redis.pcall('SET', key, next, 'PX', ARGV[3])
            if set.err then
                -- A release must work even if memory is full. Then the key is not handed over.
                redis.call('HDEL', lives, '@')
                break
            end
            local heard = 1
            if string.sub(look, 1, 1) ~= 'p' then
                heard = redis.pcall('PUBLISH', ARGV[4] .. client, next .. key)
            end
            if type(heard) == 'table' then
                -- This user may not wake clients. The lock is free, and the first waiter that polls gets it.
                redis.pcall('ZADD', queue, first[2], member)
                redis.pcall('HSET', lives, client, look)
                redis.pcall('HDEL', lives, '@')
                -- If this was the only entry, the queue was gone and is new. It has no TTL yet.
                redis.pcall('EXPIRE', queue, 60)
                break
            elseif heard > 0 then
                return true
            end
            -- No connection listens on that channel: the client is dead.
            redis.call('HDEL', lives, '@')
            suspend(lives, client, look, 1)
        else
            suspend(lives, client, look, 1)
        end
    end
end

-- If the user may not use the queue, or other data has its name, the release works all the same. But if the server takes no
-- writes at present, the client has to ask again: the entry is still in the queue.
local able, handed_over = pcall(hand_over)
if held and held ~= owner then
    if not refused then return { held, -1 } end
    local passes = string.find(refused, 'MISCONF') or string.find(refused, 'NOREPLICAS') or string.find(refused, 'READONLY')
    return passes and { err = refused } or { held, -1 }
end
if not able or not handed_over then redis.call('DEL', key) end
if not held then return 0 end
return able and handed_over and 2 or 1
