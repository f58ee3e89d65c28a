-- Each script is concatenated from several files. A file may call the functions below, but may not read another's variables.
std = 'min'
max_line_length = 130
read_globals = { 'redis', 'KEYS', 'ARGV', 'unpack', table = { fields = { 'unpack' } } }
ignore = {}
for _, name in ipairs({
    'read_holder', 'extend_ttl',
    'read_clock', 'split_entry', 'read_poll', 'write_poll', 'suspend', 'wake',
    'forget_last', 'reserve',
    'read_request', 'enter', 'position',
    'read_offer', 'write_offer', 'offered', 'withdraw', 'offer',
}) do
    table.insert(read_globals, name)
    -- It may be unused in its own file.
    table.insert(ignore, '211/' .. name)
end

-- The queue's scripts and any new ones are checked. These are not.
exclude_files = {}
for _, name in ipairs({
    'check_owner', 'claim', 'counter', 'extend', 'extend_ttl', 'fenced_claim', 'inspect', 'nobody_waits', 'raise',
    'raise_counter', 'read_holder', 'refused', 'release', 'batch/count', 'batch/extend', 'batch/release',
    'primitives/donate_turn', 'primitives/probe', 'primitives/raise_count', 'primitives/reader', 'primitives/record',
    'primitives/revoke', 'primitives/scan',
}) do
    table.insert(exclude_files, 'src/node/scripts/' .. name .. '.lua')
end
