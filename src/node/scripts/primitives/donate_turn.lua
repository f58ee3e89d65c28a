-- Gives the position of a waiter that is about to leave to the newest waiter, if its turn has come.
-- The hand-over that follows then goes to that one.
-- KEYS: queue. ARGV: owner, client, the score with which the owner entered.
-- Returns 1 if a waiter was moved, otherwise 0.
local queue, score = KEYS[1], ARGV[3]
-- A waiter is dequeued when its turn comes.
if redis.call('ZSCORE', queue, ARGV[1] .. ARGV[2]) then return 0 end
-- If an earlier waiter is left, this turn was itself a donation. Passing it on again could starve
-- that waiter.
local first = redis.call('ZRANGE', queue, 0, 0, 'WITHSCORES')[2]
local newest = redis.call('ZREVRANGE', queue, 0, 0)[1]
if not newest or tonumber(first) <= tonumber(score) then return 0 end
redis.call('ZADD', queue, 'XX', score, newest)
return 1
