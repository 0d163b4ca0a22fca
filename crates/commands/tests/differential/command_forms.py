"""Generates commands from their forms.

In a form, `[…]` is optional, `a|b` is a choice, and a word in lower case is replaced by one of `WORDS`.
"""

import re
from random import Random

# The share of commands with a mistake.
WRONG_SHARE = 0.12
# The names of long members make collections outgrow their key's row.
MEMBERS = [*"abcde", "", "ab", "a\0", "\xff", "\xff\0", *(letter * 400 for letter in "lmno")]
NUMBERS = ["0", "1", "1", "2", "3", "-1", "-1", "-2", "5", "-7", "100", "-100"]
SCORES = [*NUMBERS, "1.5", "-0.25", "0.1", "inf", "-inf", "+inf", "1e3", "1e300", "1798235409000"]
WORDS = {
    "h": ["h1", "h2", "h\xff"],
    "s": ["s1", "s2", "s3"],
    "z": ["z1", "z2", "z3"],
    "l": ["l1", "l2", "l\xfe\0"],
    "t": ["t1", "t2"],
    # All its scores are 0, because Redis defines ranges by name only for such sets.
    "lex": ["lex"],
    # Redis rounds sums to 64 bits and InsiDB does not, so these fields get no large integers.
    "f": ["f1", "f2"],
    "m": MEMBERS,
    "v": [*MEMBERS, "1", "-3", "2.5", "9223372036854775807"],
    "n": NUMBERS,
    "count": ["0", "1", "2", "3", "50", "-1"],
    "score": SCORES,
    "step": ["1", "-2", "0.5", "0.25", "1e2"],
    "bound": [*SCORES, "-inf", "+inf", "(0", "(1", "(1.5", "(-inf", "(inf"],
    "name": ["-", "-", "+", "+", *(mark + member for mark in "[(" for member in MEMBERS[:11])],
    "glob": ["*", "a*", "?", "[a-c]*", "l*"],
    "offset": ["0", "1", "7", "8", "13", "64", "100", "#0", "#3"],
    "width": ["u1", "u4", "u8", "u63", "i1", "i5", "i8", "i16", "i64", "u64", "i0"],
    "big": [*NUMBERS, "127", "255", "-129", "65536", "4611686018427387904"],
    "wait": ["0.001"],
}
WORDS["k"] = [key for kind in "hszlt" for key in WORDS[kind]]
KEYS = [*WORDS["k"], "lex"]
MISTAKES = ["", "x", "-1", "0", "1.5", "nan", "(", "[a", "LIMIT", "WITHSCORES", "NX", "99999999999999999999", " 1"]
# A further argument would be a key, which must not be empty, or the option that Redis 7.2 has added to ZRANK.
TAKES_MORE = re.compile("MGET|SUNION|SINTER|SDIFF|.*STORE|Z(REV)?RANK")
BLOCKING = re.compile("B[LRZ]")

FORMS = (
    """
HSET h m v [m v] [m v] [m v]; HSET h m v m v m v; HMSET h m v [m v]; HSETNX h m v; HGET h m; HMGET h m [m] [m]
HGETALL h; HKEYS h; HVALS h; HLEN h; HDEL h m [m] [m]; HEXISTS h m; HSTRLEN h m; HINCRBY h m n; HINCRBYFLOAT h f step
HSET h f m|n; HRANDFIELD h [n] [WITHVALUES]; HSCAN h 0 [MATCH glob] [COUNT count]
SADD s m [m] [m] [m]; SADD s m m m m; SREM s m [m]; SMEMBERS s; SISMEMBER s m; SMISMEMBER s m [m]; SCARD s
SPOP s [count]; SRANDMEMBER s [n]; SMOVE s s m; SSCAN s 0 [MATCH glob] [COUNT count]
SUNION s [s] [s]; SINTER s [s] [s]; SDIFF s [s] [s]; SUNIONSTORE k s [s]; SINTERSTORE s s [s]; SDIFFSTORE s s [s]
ZADD z [NX|XX] [GT|LT] [CH] [INCR] score m [score m]; ZADD z score m score m score m; ZADD z n m n m n m
ZINCRBY z score m; ZREM z m [m]; ZSCORE z m; ZMSCORE z m [m]; ZCARD z; ZCOUNT z bound bound; ZRANK z m; ZREVRANK z m
ZSCAN z 0 [MATCH glob] [COUNT count]; ZRANDMEMBER z [n] [WITHSCORES]; ZPOPMIN z [count]; ZPOPMAX z [count]
ZRANGE z n n [REV] [WITHSCORES]; ZRANGE z bound bound BYSCORE [REV] [LIMIT n n] [WITHSCORES]; ZREVRANGE z n n [WITHSCORES]
ZRANGEBYSCORE z bound bound [WITHSCORES] [LIMIT n n]; ZREVRANGEBYSCORE z bound bound [LIMIT n n] [WITHSCORES]
ZRANGESTORE z z n n [REV]; ZRANGESTORE z z bound bound BYSCORE [LIMIT n n]
ZREMRANGEBYSCORE z bound bound; ZREMRANGEBYRANK z n n; BZPOPMIN z [z] wait; BZPOPMAX z [z] wait
ZUNIONSTORE z 2 z z|s [WEIGHTS n n] [AGGREGATE SUM|MIN|MAX]; ZINTERSTORE z 2 z|s z [WEIGHTS n n] [AGGREGATE SUM|MIN|MAX]
ZADD lex 0 m 0 m 0 m 0 m; ZRANGE lex name name BYLEX [REV] [LIMIT n n]; ZRANGEBYLEX lex name name [LIMIT n n]
ZREVRANGEBYLEX lex name name [LIMIT n n]; ZLEXCOUNT lex name name; ZREMRANGEBYLEX lex name name
LPUSH l m [m] [m] [m]; RPUSH l m [m] [m] [m]; RPUSH l m m m m; LPUSHX l m [m]; RPUSHX l m [m]; LPOP l [count]
RPOP l [count]; LLEN l; LRANGE l n n; LINDEX l n; LSET l n m; LINSERT l BEFORE|AFTER m m; LREM l n m; LTRIM l n n
LPOS l m [RANK n] [COUNT count] [MAXLEN count]; RPOPLPUSH l l; LMOVE l l LEFT|RIGHT LEFT|RIGHT
BLPOP l [l] wait; BRPOP l [l] wait; BRPOPLPUSH l l wait; BLMOVE l l LEFT|RIGHT LEFT|RIGHT wait
SETBIT t offset 0|1|1; GETBIT t offset; BITCOUNT t [n n] [BIT|BYTE]; BITFIELD_RO t [GET width offset] [SET u1 0 1]
BITFIELD t [OVERFLOW WRAP|SAT|FAIL] SET|INCRBY width offset big [GET width offset] [INCRBY width offset big]
TYPE k; EXISTS k [k]; DEL k; RENAME k k; RENAMENX k k; COPY k k [REPLACE]; EXPIRE k 100000|100000|0; PERSIST k
GET k; MGET k k; SET t|t|k v [NX|XX] [GET]; SETNX k v; GETDEL k; GETEX k; APPEND t|k m; STRLEN k; INCR k; GETRANGE k 0 1
""".strip()
    .replace("\n", "; ")
    .split("; ")
)


def generate(random: Random) -> list[str]:
    form = re.sub(r"\[(.*?)\]", lambda part: part[1] * (random.random() < 0.4), random.choice(FORMS))
    kinds = [random.choice(word.split("|")) for word in form.split()]
    words = [random.choice(WORDS.get(kind, [kind])) for kind in kinds]
    if random.random() > WRONG_SHARE or kinds[1] == "lex" and words[0] == "ZADD":
        return words
    at = random.randrange(1, len(words))
    if kinds[at] in {*"hszltk", "lex"}:
        words[at] = random.choice(WORDS["k"] if kinds[at] != "lex" else WORDS["h"])
    elif BLOCKING.match(words[0]):
        # Any other mistake might wait for ever.
        words[-1] = random.choice(["x", "-1", ""])
    elif words[0].endswith("SCAN") and at == 2:
        words[at] = "x"
    elif random.random() < 0.5:
        words[at] = random.choice(MISTAKES)
    elif random.random() < 0.5 or TAKES_MORE.fullmatch(words[0]):
        del words[at:]
    else:
        words.append(random.choice(MISTAKES[1:]))
    return words
