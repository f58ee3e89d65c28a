-- Gives the position of a waiter that is about to leave to the newest waiter, if its turn has come.
-- The hand-over that follows then goes to that one.
-- KEYS: queue. ARGV: owner, client, the score with which the owner entered.
-- Returns 1 if a waiter was moved, otherwise 0.
local queue, score = KEYS[1], ARGV[3]
-- A waiter whose turn has come has no entry. A donation counts only then: an earlier one would
-- change the order of waiters.
if redis.call('ZSCORE', queue, ARGV[1] .. ARGV[2]) then return 0 end
local newest = redis.call('ZREVRANGE', queue, 0, 0)[1]
if not newest then return 0 end
-- This also refuses a position that was itself a donation, which could starve earlier waiters.
local first = redis.call('ZRANGE', queue, 0, 0, 'WITHSCORES')[2]
if tonumber(first) < tonumber(score) then return 0 end
redis.call('ZADD', queue, 'XX', score, newest)
return 1
