-- The fast path of hand_over.lua: the key has this owner, and no client waits. It precedes the
-- function definitions, which take time on every run. If the queue's keys are forbidden, it falls
-- through to the full script.
local held = redis.pcall('GETRANGE', KEYS[1], '0', '63')
-- An ACL may forbid GETRANGE.
if type(held) == 'table' then held = redis.pcall('GET', KEYS[1]) end
local mine, exists = held == ARGV[1], redis.pcall('EXISTS', KEYS[2])
if mine and exists == 0 then
    if type(redis.pcall('DEL', KEYS[1], KEYS[3])) == 'number' then return 1 end
end
