-- Follows each write on a server that has evicted keys. The ledger is a sorted set without an
-- expiry. Its scores have four ranges, so that each look-up is one command, and a release needs no
-- script:
--
--   member                    score
--   'born:' run               minus the time at which the ledger began in that run of the server
--   'D' member                the deadline of one of the members below
--   'X' or 'R', owner, key    an index from the key's hash: even for a holder, odd for a reader
--   'VX', owner, key          the same index: marks that holder as revoked while its entry lives
--   'T' key                   the key's highest fencing token
--
-- Times are Unix ms on this node's clock.
-- KEYS: the ledger. Then each step's key, and behind it a reader's set or a token's counter.
-- ARGV: the birth's member; how many expired members to prune. Then for each step its action, its
--   party (a member without its key), the key's even index or the least token, and a TTL in ms.
-- Returns the birth and the time, and for each step: 1 if there is nothing to report; a rival's
--   party and remaining ms; the token before and after; a revoked entry's remaining ms in an array;
--   or one of these:
local KEY_GONE, RESTORED, DISPLACED = 0, 2, 3
local ledger, call, sub = KEYS[1], redis.call, string.sub
local MAX_BIRTHS, MAX_ARGUMENTS = 8, 1000
-- 'X' or 'R', and the owner's 32 digits.
local PARTY_LENGTH, SHARED = 33, 'redquorum:readers'
-- The server does nothing else during a script. So a script reads the entries of crashed holders in
-- pages, and stops once it has deleted so many entries or bytes. Its own keys add to the bytes, so
-- that it can delete more than it writes.
local PAGE, entries_left, bytes_left = 8, 1000, 128 * 1024

local time = call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local additions = {}

local function score(member)
    return tonumber(call('ZSCORE', ledger, member))
end

-- A live entry's remaining ms.
local function time_left(entry)
    local left = (score('D' .. entry) or 0) - now
    return left >= 0 and left
end

local function flush()
    if #additions == 0 then return end
    -- At maxmemory, ZADD is refused unless the script has already written.
    if type(redis.pcall('ZADD', ledger, 'GT', unpack(additions))) == 'table' then
        call('ZREM', ledger, '')
        call('ZADD', ledger, 'GT', unpack(additions))
    end
    additions = {}
end

local function add(member, value, ttl)
    local count = #additions
    additions[count + 1], additions[count + 2] = value, member
    additions[count + 3], additions[count + 4] = now + ttl + 1, 'D' .. member
    if count >= MAX_ARGUMENTS then flush() end
end

-- The births of other runs stay, because each proxy of one database may report its own run.
local function birth()
    local born = -(score(ARGV[1]) or 0)
    if born > 0 and born <= now then return born end

    local births = call('ZRANGE', ledger, '-inf', '(0', 'BYSCORE')
    call('ZREM', ledger, ARGV[1], #births >= MAX_BIRTHS and births[#births] or '')
    call('ZADD', ledger, -now, ARGV[1])
    return now
end

-- Deletes these members with their deadlines. Returns whether the script may delete more.
local function delete(members)
    local count = #members
    for i = 1, count do
        members[count + i] = 'D' .. members[i]
        bytes_left = bytes_left - #members[i]
    end
    if count > 0 then call('ZREM', ledger, unpack(members)) end
    entries_left = entries_left - count
    return entries_left > 0 and bytes_left > 0
end

-- Crashed holders leave their entries.
local function prune(most)
    for _ = 1, most, PAGE do
        local expired = call('ZRANGE', ledger, '0', now - 1, 'BYSCORE', 'LIMIT', '0', PAGE)
        local is_last = #expired < PAGE
        for i = 1, #expired do expired[i] = sub(expired[i], 2) end
        if not delete(expired) or is_last then return end
    end
end

-- Readers are no rivals of a reader, but a mark is one of its own holder. If there are more entries
-- than the script may read, one of them counts as a rival that is about to expire.
local function rival(key, party, index)
    local last, kept = sub(party, 1, 1) == 'R' and index or index + 1, 0
    while true do
        local page, expired = call('ZRANGE', ledger, index, last, 'BYSCORE', 'LIMIT', kept, PAGE), {}
        for _, member in ipairs(page) do
            local entry = sub(member, 1, 1) == 'V' and sub(member, 2) or member
            local other = sub(member, 1, #member - #key)
            if other ~= party and 'V' .. other ~= party and sub(entry, PARTY_LENGTH + 1) == key then
                local left = time_left(entry)
                if left then
                    delete(expired)
                    return { other, left }
                end
                expired[#expired + 1] = member
            else
                kept = kept + 1
            end
        end

        local latest = expired[#expired]
        local may_go_on = delete(expired)
        if #page < PAGE then return end
        if latest and not may_go_on then return { sub(latest, 1, #latest - #key), 0 } end
    end
end

-- What a party stores in the key, or in the set of readers.
local function value_of(party)
    return sub(party, 1, 1) == 'V' and 'revoked:' .. sub(party, 3) or sub(party, 2)
end

local function has_key(key, readers, party)
    if not readers then return read_holder(key) == value_of(party) end
    return read_holder(key) == SHARED and (tonumber(redis.pcall('ZSCORE', readers, value_of(party))) or 0) >= now
end

-- The client takes the rival for the holder, and so would not repeat an undo that is lost.
local function take_back(key, readers, party)
    if not readers then return call('DEL', key) end
    call('ZREM', readers, value_of(party))
    if call('ZCARD', readers) == 0 then call('DEL', key) end
end

-- Writes an evicted key again, but overwrites nothing. Returns whether it did.
local function restore(key, readers, party, ttl)
    local held = read_holder(key)
    if held ~= false and not (readers and held == SHARED) then return false end
    -- At maxmemory, SET is refused unless the script has already written.
    call('ZREM', ledger, '')
    if not readers then return call('SET', key, value_of(party), 'PX', ttl + 1) end

    if not held then
        -- Readers that have left since the eviction are still in the set.
        call('DEL', readers)
        call('SET', key, SHARED, 'PX', ttl + 1)
    end
    call('ZADD', readers, 'GT', now + ttl + 1, value_of(party))
    extend_ttl(readers, ttl + 1)
    return extend_ttl(key, ttl + 1)
end

local function grant(key, readers, party, index, ttl)
    if not has_key(key, readers, party) then return KEY_GONE end
    local found = rival(key, party, index)
    if found then
        take_back(key, readers, party)
        -- Readers restore their key themselves, since only they name its set.
        if sub(found[1], 1, 1) ~= 'R' then restore(key, nil, found[1], found[2]) end
        return found
    end

    add(party .. key, readers and index + 1 or index, ttl)
    if sub(party, 1, 1) == 'V' then add(sub(party, 2) .. key, index, ttl) end
    return 1
end

local function extend(key, readers, party, index, ttl)
    local found = rival(key, party, index)
    if found then return found end

    local finding = 1
    if not has_key(key, readers, party) then
        local left = time_left(party .. key)
        if not left then return KEY_GONE end
        if not restore(key, readers, party, math.max(left, tonumber(ttl))) then return DISPLACED end
        finding = RESTORED
    end
    add(party .. key, readers and index + 1 or index, ttl)
    return finding
end

local function revoke(key, party, index)
    -- The entry may be among this script's own additions, and later steps must see the mark.
    flush()
    local left = time_left(party .. key)
    if not left then return 1 end
    add('V' .. party .. key, index, left)
    flush()

    -- The key may have been restored since the revocation found it evicted.
    if has_key(key, nil, party) then call('DEL', key) end
    restore(key, nil, 'V' .. party, left)
    return { left }
end

local function keep_token(key, counter, party, least, ttl)
    if not has_key(key, nil, party) then return KEY_GONE end
    local before = score('T' .. key) or 0
    local token = math.max(before, tonumber(least), tonumber(redis.pcall('ZSCORE', counter, 'n')) or 0)
    if token > before then add('T' .. key, token, ttl) end
    return { before, token }
end

-- Fails if any command or key is forbidden that the other steps need.
local function test(key, index, born)
    call('GET', key)
    call('ZREM', ledger, '')
    call('ZADD', ledger, -born, ARGV[1])
    return rival(key, '', index) or 1
end

local reply, next_key = { birth(), now }, 2
if ARGV[2] ~= '0' then
    for i = 2, #KEYS do bytes_left = bytes_left + 2 * #KEYS[i] end
    prune(tonumber(ARGV[2]))
end
for i = 3, #ARGV, 4 do
    local action, party, number, ttl = ARGV[i], ARGV[i + 1], ARGV[i + 2], ARGV[i + 3]
    local key = KEYS[next_key]
    local second = (action == 'token' or sub(party, 1, 1) == 'R') and KEYS[next_key + 1]
    next_key = next_key + (second and 2 or 1)

    local finding
    if action == 'grant' then
        finding = grant(key, second, party, number, ttl)
    elseif action == 'extend' then
        finding = extend(key, second, party, number, ttl)
    elseif action == 'revoke' then
        finding = revoke(key, party, number)
    elseif action == 'token' then
        finding = keep_token(key, second, party, number, ttl)
    elseif action == 'query' then
        finding = rival(key, '', number) or 1
    else
        finding = test(key, number, reply[1])
    end
    reply[#reply + 1] = finding
end
flush()
return reply
