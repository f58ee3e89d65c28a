-- Reports a key's holder, remaining TTL and number of waiters.
-- KEYS: key, queue.
-- Returns { waiters, holder, remaining ms }, or { waiters } if the key is free.
local waiting = redis.pcall('ZCARD', KEYS[2])
if type(waiting) == 'table' then waiting = 0 end
local held, failed = read_holder(KEYS[1])
if failed then return failed end
if held == false then return { waiting } end
local left = redis.pcall('PTTL', KEYS[1])
if type(left) == 'table' then left = -1 end
return { waiting, held, left }
