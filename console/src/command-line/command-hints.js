// The arguments of each Redis command. A test compares the names with the server's COMMAND LIST.

const EXPIRY = "EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds";
const SCAN = "cursor [MATCH pattern] [COUNT count]";
const LIMIT = "[LIMIT offset count]";
const KEYS = "numkeys key [key …]";
const WEIGHTS = "[WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX]";
const SORT = `key [BY pattern] ${LIMIT} [GET pattern …] [ASC|DESC] [ALPHA]`;
const FIELDS = "FIELDS count field [field …]";
const UNIT = "M|KM|FT|MI";
const NEAREST = "[ASC|DESC] [COUNT count [ANY]]";
const DETAILS = "[WITHCOORD] [WITHDIST] [WITHHASH]";
const AREA = `FROMMEMBER member|FROMLONLAT longitude latitude BYRADIUS radius|BYBOX width height ${UNIT} ${NEAREST}`;
const TRIM = "MAXLEN|MINID [=|~] threshold [LIMIT count]";

/** Each line has the commands that share their arguments. */
const TABLE = `
GET, GETDEL, STRLEN, INCR, DECR, TYPE, TTL, PTTL, EXPIRETIME, PEXPIRETIME, PERSIST, OBJECT ENCODING, MEMORY USAGE: key
MGET, DEL, UNLINK, EXISTS, TOUCH, PFCOUNT, SUNION, SINTER, SDIFF: key [key …]
SET: key value [NX|XX|IFEQ value|IFNE value] [GET] [${EXPIRY}|KEEPTTL]
SETNX, GETSET, APPEND, DELIFEQ: key value
SETEX: key seconds value
PSETEX: key milliseconds value
GETEX: key [${EXPIRY}|PERSIST]
DELEX: key [IFEQ value|IFNE value]
MSET, MSETNX: key value [key value …]
MSETEX: numkeys key value [key value …] [NX|XX] [${EXPIRY}|KEEPTTL]
LCS: key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]
GETRANGE, SUBSTR: key start end
SETRANGE, SETBIT: key offset value
INCRBY, INCRBYFLOAT, DECRBY: key amount
GETBIT: key offset
BITCOUNT: key [start [end [BYTE|BIT]]]
BITPOS: key bit [start [end [BYTE|BIT]]]
BITOP: AND|OR|XOR|NOT destination key [key …]
BITFIELD: key [GET type offset|SET type offset value|INCRBY type offset amount|OVERFLOW WRAP|SAT|FAIL …]
BITFIELD_RO: key [GET type offset …]
PFADD: key [element …]
PFMERGE, SUNIONSTORE, SINTERSTORE, SDIFFSTORE: destination key [key …]
RENAME, RENAMENX: key newkey
MOVE: key database
COPY: source destination [REPLACE]
EXPIRE: key seconds [NX|XX|GT|LT]
PEXPIRE: key milliseconds [NX|XX|GT|LT]
EXPIREAT: key unix-seconds [NX|XX|GT|LT]
PEXPIREAT: key unix-milliseconds [NX|XX|GT|LT]
KEYS, CONFIG GET: pattern
SCAN: ${SCAN} [TYPE type]
SORT: ${SORT} [STORE destination]
SORT_RO: ${SORT}
FLUSHDB, FLUSHALL, SCRIPT FLUSH: [ASYNC|SYNC]
HGETALL, HKEYS, HVALS, HLEN, SMEMBERS, SCARD, ZCARD, LLEN, XLEN, XINFO GROUPS: key
HSCAN, SSCAN, ZSCAN: key ${SCAN}
HSET, HMSET: key field value [field value …]
HSETNX: key field value
HGET, HEXISTS, HSTRLEN: key field
HMGET, HDEL: key field [field …]
HINCRBY, HINCRBYFLOAT: key field amount
HEXPIRE: key seconds [NX|XX|GT|LT] ${FIELDS}
HPEXPIRE: key milliseconds [NX|XX|GT|LT] ${FIELDS}
HEXPIREAT: key unix-seconds [NX|XX|GT|LT] ${FIELDS}
HPEXPIREAT: key unix-milliseconds [NX|XX|GT|LT] ${FIELDS}
HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME, HPERSIST, HGETDEL: key ${FIELDS}
HGETEX: key [${EXPIRY}|PERSIST] ${FIELDS}
HSETEX: key [NX|XX] [FNX|FXX] [${EXPIRY}|KEEPTTL] FIELDS count field value [field value …]
GEOADD: key [NX|XX] [CH] longitude latitude member [longitude latitude member …]
GEOPOS, GEOHASH: key [member …]
GEODIST: key member member [${UNIT}]
GEOSEARCH: key ${AREA} ${DETAILS}
GEOSEARCHSTORE: destination source ${AREA} [STOREDIST]
GEORADIUS, GEORADIUS_RO: key longitude latitude radius ${UNIT} ${NEAREST} ${DETAILS}
GEORADIUSBYMEMBER, GEORADIUSBYMEMBER_RO: key member radius ${UNIT} ${NEAREST} ${DETAILS}
HRANDFIELD: key [count [WITHVALUES]]
SADD, SREM, SMISMEMBER, ZREM, ZMSCORE: key member [member …]
SISMEMBER, ZSCORE, ZRANK, ZREVRANK: key member
SPOP, SRANDMEMBER, ZPOPMIN, ZPOPMAX, LPOP, RPOP: key [count]
SMOVE: source destination member
SINTERCARD, ZINTERCARD: ${KEYS} [LIMIT limit]
ZADD: key [NX|XX] [GT|LT] [CH] [INCR] score member [score member …]
ZINCRBY: key amount member
ZRANDMEMBER: key [count [WITHSCORES]]
ZCOUNT, ZLEXCOUNT, ZREMRANGEBYSCORE, ZREMRANGEBYLEX: key min max
ZRANGE: key start stop [BYSCORE|BYLEX] [REV] ${LIMIT} [WITHSCORES]
ZRANGESTORE: destination source start stop [BYSCORE|BYLEX] [REV] ${LIMIT}
ZREVRANGE: key start stop [WITHSCORES]
ZRANGEBYSCORE: key min max [WITHSCORES] ${LIMIT}
ZREVRANGEBYSCORE: key max min [WITHSCORES] ${LIMIT}
ZRANGEBYLEX: key min max ${LIMIT}
ZREVRANGEBYLEX: key max min ${LIMIT}
ZUNION, ZINTER: ${KEYS} ${WEIGHTS} [WITHSCORES]
ZUNIONSTORE, ZINTERSTORE: destination ${KEYS} ${WEIGHTS}
ZDIFF: ${KEYS} [WITHSCORES]
ZDIFFSTORE: destination ${KEYS}
ZMPOP: ${KEYS} MIN|MAX [COUNT count]
LPUSH, RPUSH, LPUSHX, RPUSHX: key element [element …]
LRANGE, LTRIM, ZREMRANGEBYRANK: key start stop
LINDEX: key index
LSET: key index element
LINSERT: key BEFORE|AFTER pivot element
LREM: key count element
LPOS: key element [RANK rank] [COUNT count] [MAXLEN length]
RPOPLPUSH: source destination
LMOVE: source destination LEFT|RIGHT LEFT|RIGHT
LMPOP: ${KEYS} LEFT|RIGHT [COUNT count]
XADD: key [NOMKSTREAM] [${TRIM}] *|id field value [field value …]
XTRIM: key ${TRIM}
XSETID: key id [ENTRIESADDED count] [MAXDELETEDID id]
XDEL: key id [id …]
XRANGE: key start end [COUNT count]
XREVRANGE: key end start [COUNT count]
XREAD: [COUNT count] STREAMS key [key …] id [id …]
XREADGROUP: GROUP group consumer [COUNT count] [NOACK] STREAMS key [key …] id [id …]
XACK: key group id [id …]
XPENDING: key group [[IDLE milliseconds] start end count [consumer]]
XCLAIM: key group consumer min-idle-ms id [id …] [IDLE ms] [TIME unix-ms] [RETRYCOUNT count] [FORCE] [JUSTID]
XAUTOCLAIM: key group consumer min-idle-ms start [COUNT count] [JUSTID]
XGROUP CREATE: key group id|$ [MKSTREAM] [ENTRIESREAD count]
XGROUP SETID: key group id|$ [ENTRIESREAD count]
XGROUP CREATECONSUMER, XGROUP DELCONSUMER: key group consumer
XGROUP DESTROY, XINFO CONSUMERS: key group
XINFO GROUPRANGE: key name count
XINFO CONSUMERRANGE: key group name count
XINFO STREAM: key [FULL [COUNT count]]
EVAL, EVAL_RO: script numkeys [key …] [argument …]
EVALSHA, EVALSHA_RO: sha1 numkeys [key …] [argument …]
FCALL, FCALL_RO: function numkeys [key …] [argument …]
FUNCTION LOAD: [REPLACE] library-code
FUNCTION LIST: [LIBRARYNAME pattern] [WITHCODE]
FUNCTION DELETE: library
CLUSTER KEYSLOT: key
SCRIPT LOAD: script
SCRIPT EXISTS: sha1 [sha1 …]
PUBLISH, SPUBLISH: channel message
PUBSUB CHANNELS, PUBSUB SHARDCHANNELS: [pattern]
PUBSUB NUMSUB, PUBSUB SHARDNUMSUB: [channel …]
PING: [message]
ECHO: message
SELECT: number
WAIT: replicas timeout
WAITAOF: local replicas timeout
INFO: [section …]
CONFIG SET: notify-keyspace-events flags
COMMAND INFO, COMMAND DOCS: [command …]
COMMAND GETKEYS: command [argument …]
CLIENT LIST: [TYPE NORMAL|PUBSUB] [ID id …]
CLIENT KILL: [ID id] [ADDR ip:port] [TYPE NORMAL|PUBSUB]
SLOWLOG GET: [count]
DBSIZE, RANDOMKEY, TIME, ROLE, READONLY, READWRITE, ASKING, FUNCTION FLUSH, COMMAND COUNT, COMMAND LIST, PUBSUB NUMPAT, SLOWLOG LEN, SLOWLOG RESET`;

/** These commands need a connection, which the console does not have. */
export const UNAVAILABLE = `AUTH HELLO RESET QUIT MULTI EXEC DISCARD WATCH UNWATCH SUBSCRIBE PSUBSCRIBE UNSUBSCRIBE
  PUNSUBSCRIBE SSUBSCRIBE SUNSUBSCRIBE BLPOP BRPOP BRPOPLPUSH BLMOVE BLMPOP BZPOPMIN BZPOPMAX BZMPOP`.split(/\s+/);

export const HINTS = TABLE.trim()
  .split("\n")
  .flatMap((line) => {
    const [names = "", syntax = ""] = line.split(": ");
    return names.split(", ").map((name) => ({ name, syntax }));
  })
  .sort((a, b) => a.name.localeCompare(b.name, "en"));
