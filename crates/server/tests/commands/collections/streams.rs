//! Streams with all that a copy can lose, as scripts that run in Redis and in InsiDB.

/// Each is short enough for the time limit of a script. Together they create six keys.
pub(crate) const FILL: [&str; 3] = [
    r"for n = 1, 550 do redis.call('XADD', 'x:large', n .. '-1', 'n', n) end",
    r"for n = 551, 1100 do redis.call('XADD', 'x:large', n .. '-1', 'n', n) end",
    r"
for n = 1, 6 do redis.call('XADD', 'x:small', n .. '-1', '\255', '', 'a', n, 'a', '\254') end
for key, count in pairs{['x:large'] = 1010, ['x:small'] = 5} do
  redis.call('XGROUP', 'CREATE', key, 'workers', 0)
  redis.call('XGROUP', 'CREATE', key, '\255', 0)
  redis.call('XGROUP', 'CREATE', key, '', '$')
  redis.call('XGROUP', 'CREATECONSUMER', key, '', 'idle one')
  redis.call('XREADGROUP', 'GROUP', 'workers', 'ada', 'COUNT', count, 'STREAMS', key, '>')
  redis.call('XREADGROUP', 'GROUP', '\255', '', 'COUNT', 2, 'STREAMS', key, '>')
  redis.call('XCLAIM', key, 'workers', '\254', 0, '4-1', 'IDLE', 5000000, 'RETRYCOUNT', 7)
  redis.call('XACK', key, 'workers', '2-1')
  redis.call('XDEL', key, '3-1', '6-1')
  redis.call('XTRIM', key, 'MINID', 2)
  redis.call('EXPIRE', key, 5000)
end
redis.call('XADD', 'x:one', '18446744073709551615-18446744073709551615', 'a', 1)
redis.call('XADD', 'x:emptied', 'MAXLEN', 0, '7-7', 'a', 1)
redis.call('XGROUP', 'CREATE', 'x:group', 'g', '$', 'MKSTREAM')
redis.call('XGROUP', 'CREATE', 'x:bare', 'g', '$', 'MKSTREAM')
redis.call('XGROUP', 'DESTROY', 'x:bare', 'g')",
];

pub(crate) const KEYS: [&str; 6] = ["x:large", "x:small", "x:one", "x:emptied", "x:group", "x:bare"];

/// Returns all of one stream as strings, with idle times in units of 1,000 s.
pub(crate) const DUMP: &str = "
local key, all = KEYS[1], {}
local function add(...) for _, it in ipairs{...} do all[#all + 1] = tostring(it) end end
local info = redis.call('XINFO', 'STREAM', key)
add(info[2], unpack(info, 7, 12))
for _, entry in ipairs(redis.call('XRANGE', key, '-', '+')) do add(entry[1], unpack(entry[2])) end
for _, group in ipairs(redis.call('XINFO', 'GROUPS', key)) do
  add(unpack(group, 1, 10))
  for _, consumer in ipairs(redis.call('XINFO', 'CONSUMERS', key, group[2])) do add(unpack(consumer, 1, 4)) end
  for _, it in ipairs(redis.call('XPENDING', key, group[2], '-', '+', 9999)) do
    add(it[1], it[2], math.floor(it[3] / 1e6 + 0.5), it[4])
  end
end
return all";
