-- Records a script's run in a server, and replays it in a standalone interpreter. See lua54.rs.

-- A value as Lua source, identical in every Lua version.
local function literal(value)
    if type(value) == 'number' then return string.format('%.17g', value) end
    if type(value) == 'string' then
        return '"' .. string.gsub(value, '[^%w .:]', function(c) return string.format('\\%03d', string.byte(c)) end) .. '"'
    end
    if type(value) ~= 'table' then return tostring(value) end
    if value.err then return '{err=' .. literal(value.err) .. '}' end
    if value.ok then return '{ok=' .. literal(value.ok) .. '}' end
    local items = {}
    for i, item in ipairs(value) do items[i] = literal(item) end
    return '{' .. table.concat(items, ',') .. '}'
end

local function run(script, keys, arguments, execute)
    local api = { pcall = execute, error_reply = function(text) return { err = text } end }
    function api.call(...)
        local reply = execute(...)
        if type(reply) == 'table' and reply.err then error(reply.err, 0) end
        return reply
    end
    return { pcall(script, api, keys, arguments) }
end

local function record(script)
    local commands, replies = {}, {}
    local result = run(script, KEYS, ARGV, function(...)
        commands[#commands + 1] = { ... }
        replies[#commands] = redis.pcall(...)
        return replies[#commands]
    end)
    return literal({ KEYS, ARGV, replies, { result, commands } })
end

local function replay(script, recording)
    local keys, arguments, replies, expected = table.unpack(recording)
    local commands = {}
    local result = run(script, keys, arguments, function(...)
        commands[#commands + 1] = { ... }
        return replies[#commands]
    end)
    local actual = literal({ result, commands })
    assert(actual == literal(expected), '\nLua 5.4: ' .. actual .. '\nserver:  ' .. literal(expected))
end
