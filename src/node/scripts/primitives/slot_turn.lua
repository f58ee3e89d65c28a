-- The last part of the semaphore queue script, which follows slot_queue.lua and enter.lua.
score = string.format('%.0f', tonumber(score))
local budget = tonumber(ARGV[9])
for _, number in ipairs(free) do
    local waiter
    waiter, budget = offer(queue, polls, KEYS[3 + number], number, now, now + ARGV[6], ARGV[8], budget, member)
    if waiter == member then return { number, score } end
    if waiter and not soonest then holder, soonest = string.sub(waiter, 1, 32), tonumber(ARGV[6]) end
end
local before = redis.call('ZRANK', queue, member)
if budget == 0 then return { before, score, entered, now, '', 1 } end
-- Only the first waiter needs the slots' TTLs. Read at most 32 of them; a later poll finds any
-- expiry that is missed.
local examined = 0
for number = 0, permits - 1 do
    local held = values[number + 1]
    if held and examined < (before == 0 and 32 or 1) then
        examined = examined + 1
        local left = redis.pcall('PTTL', KEYS[3 + number])
        if type(left) == 'table' or left < 0 then left = nil end
        if not holder or left and (not soonest or left < soonest) then holder, soonest = held, left end
    end
end
if not holder then return { before, score, entered, now, '' } end
return { before, score, entered, now, '', type(holder) == 'string' and string.sub(holder, 1, 64) or holder, soonest or -1 }
