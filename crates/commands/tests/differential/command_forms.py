"""Generates commands from their forms.

In a form, `[…]` is optional, `a|b` is a choice, `{…}9` is repeated, and a word in lower case is replaced by one of `WORDS`.
"""

import re
from random import Random

# The share of commands with a mistake.
WRONG_SHARE = 0.12
# The names of long members make collections outgrow their key's row.
MEMBERS = [*"abcde", "", "ab", "a\0", "\xff", "\xff\0", *(letter * 400 for letter in "lmno")]
NUMBERS = ["0", "1", "1", "2", "3", "-1", "-1", "-2", "5", "-7", "100", "-100"]
SCORES = [*NUMBERS, "1.5", "-0.25", "0.1", "inf", "-inf", "+inf", "1e3", "1e300", "1798235409000"]
PLAYERS = [f"{number:03}".rjust([3, 3, 60, 300][number % 4], "p") for number in range(600)]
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
    "x": ["x1", "x1", "x2"],
    "g": ["g", "g", "g", "g2", ""],
    "c": ["ann", "ann", "bob", ""],
    # `generate` replaces `next` by an id that rises, and `old` by one of the last of those.
    "id": ["old", "old", "old", "old", "0", "0-1", "3", "18446744073709551615-18446744073709551615"],
    "from": ["-", "-", "-", "old", "(old", "0", "+"],
    "to": ["+", "+", "+", "old", "(old", "(0-0", "20"],
    "new": [*["next"] * 12, "old", "0-*", "0"],
    "length": ["0", "3", "10", "25", "40", "60", "60", "-1"],
    # The idle times that are set and asked for are too far apart for a test's duration to matter.
    "idle": ["0", "0", "0", "5000000", "-1"],
    "p": ["p1", "p2", "p3"],
    # Sorted sets with a tree of several levels, one of them with equal scores, and a list of numbers.
    "board": ["board"],
    "rank": [str(number) for number in range(-420, 420, 7)],
    "place": ["-inf", "+inf", *(f"{mark}{number}" for mark in ("", "(") for number in range(-420, 420, 14))],
    "player": PLAYERS,
    "letter": ["-", "+", *(mark + name[:cut] for mark in "[(" for name in PLAYERS[::9] for cut in (2, 400))],
    "nums": ["nums"],
    # Offsets at the borders of pages, in strings on both sides of the length from which they have pages.
    "long": ["t1", "t2", "watched"],
    "byte": [str(4096 * page + near) for page in (0, 1, 4, 5, 9) for near in (0, 1, 3800, 4095)],
    "bit": [str(8 * 4096 * page - near) for page in (1, 4, 5, 10) for near in (0, 1, 9, 60)],
    "text": ["", "a", "\xff\0", "b" * 400, "c" * 4096, "d" * 17_000],
    # No deadline passes during a test, and no two are close.
    "ttl": ["100000", "300000", "500000", "0", "-1"],
    "ttlms": ["200000000", "400000000", "0"],
    "at": ["4000000000", "4000100000", "1"],
    "atms": ["4000200000000", "4000300000000", "1"],
    # Valkey misses places on the very bounds, and in areas that reach a pole. No two places are equally far, so their order is defined.
    "lon": [f"{base + step * 0.00037:.5f}" for base in (13, 13, 15, -1, 178.1, -179.99) for step in range(5_000)] + ["181"] * 300,
    "lat": [f"{base + step * 0.0037:.4f}" for base in (37, 37, 37, -1, -70) for step in range(500)] + ["86"] * 25,
    "reach": ["0", "20", "90", "200", "200.5", "700", "700"],
    "unit": ["m", "km", "km", "KM", "ft", "mi"],
    "spot": [*"abcdefgh"],
    "genes": ["", "ohmytext", "mynewtext", "abcabba", "cbabac", "aaaa", "\xff\0a" * 9],
    "pattern": ["#", "w*", "h*->a", "h*->", "nosort", "*"],
}
WORDS["k"] = [key for kind in "hszlt" for key in WORDS[kind]]
KEYS = [*WORDS["k"], "lex", "x1", "x2", *WORDS["p"], "board", "nums", "w1", "w2", "watched"]
MISTAKES = ["", "x", "-1", "0", "1.5", "nan", "(", "[a", "LIMIT", "WITHSCORES", "NX", "99999999999999999999", " 1"]
# A further argument would be a key, which must not be empty, or the option that Redis 7.2 has added to ZRANK.
TAKES_MORE = re.compile("MGET|SUNION|SINTER|SDIFF|.*STORE|Z(REV)?RANK")
BLOCKING = re.compile("B[LRZ]")


def forms(text: str) -> list[str]:
    repeated = re.sub(r"\{(.*?)\}(\d+)", lambda part: " ".join([part[1]] * int(part[2])), text)
    return repeated.strip().replace("\n", "; ").split("; ")


FORMS = forms("""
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
SETBIT t offset 0|1|1; GETBIT t offset; BITCOUNT t [n n]; BITCOUNT t n n BIT|BYTE; BITFIELD_RO t [GET width offset] [SET u1 0 1]
BITFIELD t [OVERFLOW WRAP|SAT|FAIL] SET|INCRBY width offset big [GET width offset] [INCRBY width offset big]
TYPE k; EXISTS k [k]; DEL k; RENAME k k; RENAMENX k k; COPY k k [REPLACE]; EXPIRE k 100000|100000|0; PERSIST k
GET k; MGET k k; SET t|t|k v [NX|XX] [GET]; SETNX k v; GETDEL k; GETEX k; APPEND t|k m; STRLEN k; INCR k; GETRANGE k 0 1
""")
LONG_STRINGS = forms("""
{SETRANGE long byte text; SETBIT long bit 0|1;}2 APPEND long text; GETRANGE long byte byte|-1; GETBIT long bit; STRLEN long
BITFIELD long SET|INCRBY width bit big [GET width bit]; BITCOUNT long [byte byte]; GET long; SET long text [KEEPTTL] [GET]
DEL long; RENAME long long; COPY long long REPLACE; EXPIRE long 100000; PERSIST long
""")
# These are compared with Valkey 9. Each round takes one family, so that its keys grow.
FAMILIES = [
    forms("""
{XADD x new m v;}8 XADD x [NOMKSTREAM] [MAXLEN = length] [MINID id] new m v [m v]; XADD x MAXLEN ~ 1000 [LIMIT n] new m v
XTRIM x MAXLEN [=] length [LIMIT 0]; XTRIM x2 MINID id; XDEL x id [id] [id]; XLEN x; XRANGE x from to [COUNT count]
XREVRANGE x to from [COUNT count]; XSETID x new [ENTRIESADDED length] [MAXDELETEDID id]
XREAD [COUNT count] [BLOCK 1] STREAMS x id|$|+; XREAD [COUNT count] STREAMS x x id|$ id|>
XGROUP CREATE x g id|0|$ [MKSTREAM] [ENTRIESREAD n]; XGROUP CREATE x g 0; XGROUP SETID x g id|$|- [ENTRIESREAD n]
XGROUP DESTROY x2 g; XGROUP CREATECONSUMER x g c; XGROUP DELCONSUMER x g c
{XREADGROUP GROUP g c [COUNT count] [BLOCK 1] STREAMS x >;}2 XREADGROUP GROUP g c [COUNT count] [NOACK] STREAMS x >|id|0|$
XREADGROUP GROUP g c [COUNT count] STREAMS x x >|0 >|id; XACK x g id [id] [id]
XPENDING x g; XPENDING x g [IDLE idle] from to count [c]; XAUTOCLAIM x g c idle from [COUNT count] [JUSTID]
XCLAIM x g c idle id [id] [IDLE 9000000] [RETRYCOUNT n] [FORCE] [JUSTID] [LASTID old]; XCLAIM x g c 0 id TIME 1000|-1
XINFO STREAM x; XINFO STREAM x FULL [COUNT count]; XINFO GROUPS x; XINFO CONSUMERS x g
XADD x2 MAXLEN 0 new m v; DEL x2; TYPE x; COPY x1 x2 [REPLACE]; SET t v; GET x|t; EXPIRE x 100000
"""),
    forms("""
ZADD board {rank player}40; ZADD lex {0 player}40; ZREM board|lex {player}20; ZINCRBY board rank player; ZCARD board
ZRANK board|lex player [WITHSCORE]; ZREVRANK board|lex player; ZCOUNT board place place; ZLEXCOUNT lex letter letter
ZRANGE board|lex rank rank [REV]; ZRANGE board place place BYSCORE [REV] LIMIT 0|1|17|90|300 n [WITHSCORES]
ZRANGE lex letter letter BYLEX [REV] LIMIT 0|1|17|90|300 n; ZPOPMIN board count; ZPOPMAX lex count
ZREMRANGEBYRANK board|lex rank|n n; ZADD board {rank player}40; ZADD lex {0 player}40
"""),
    forms("""
ZADD z n m n m n m; ZADD z score m score m; SADD s m m m; RPUSH l m m m; RPUSH nums n score; SADD s3 1|2|3; HSET h a n; SET t|w1|w2 v|n
ZUNION 2 z z|s [WEIGHTS n n] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]; ZDIFF 2 z|s z|s [WITHSCORES]; ZDIFFSTORE z 2 z z|s
ZINTER 2 z|s z [WEIGHTS n n] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]; ZINTERCARD 2 z z|s [LIMIT count]; SINTERCARD 2 s s [LIMIT count]
LMPOP 2 l l LEFT|RIGHT [COUNT count]; ZMPOP 2 z z MIN|MAX [COUNT count]; BLMPOP wait 1 l LEFT|RIGHT [COUNT count]
BZMPOP wait 2 z z MIN|MAX [COUNT count]; BITOP AND|OR|XOR|NOT t|t|k t [t]; SETBIT t offset 1; SUBSTR t n n
BITPOS t 0|1 [n]; BITPOS t 0|1 n n [BIT|BYTE]; SORT nums [BY pattern] [LIMIT n n] [GET pattern] [GET #] [ASC|DESC] [STORE l]
SORT l|s|z STORE l ALPHA [DESC] [LIMIT n n]; SORT_RO nums|nums|l|z [BY nosort] [DESC] [LIMIT n n]; SORT_RO nums ALPHA [DESC]
PFADD p [m] [m]; PFADD p {next}300; PFCOUNT p [p] [p]; PFMERGE p [p] [p]; DEL p|k
"""),
    forms("""
{HSET h m v m v m v;}3 HEXPIRE h ttl [NX|XX] FIELDS 3 m m m; HPEXPIRE h ttlms [NX|XX] FIELDS 2 m m
HEXPIREAT h at [NX|XX] [GT|LT] FIELDS 3 m m m; HPEXPIREAT h atms [GT|LT] FIELDS 2 m m; HPERSIST h FIELDS 2 m m
HTTL h FIELDS 3 m m m; HPTTL h FIELDS 3 m m m; HEXPIRETIME h FIELDS 3 m m m; HPEXPIRETIME h FIELDS 3 m m m; HGETDEL h FIELDS 2 m m
HGETEX h [EX ttl] [PERSIST] FIELDS 2 m m; HGETEX h [PX ttlms] [PXAT atms] FIELDS 1 m; HGETEX h EXAT at FIELDS 2 m m
HSETEX h [NX|XX] [FNX|FXX] [EX ttl] [KEEPTTL] FIELDS 2 m v m v; HSETEX h [PX ttlms] [EXAT at] FIELDS 3 m v m v m v
HGETALL h; HLEN h; HDEL h m; HSETNX h m v; HINCRBY h m n; HRANDFIELD h n; COPY h h [REPLACE]; RENAME h h; SET t v
"""),
    forms("""
{GEOADD z lon lat spot lon lat spot;}2 GEOADD z [NX|XX] [CH] lon lat spot; GEOPOS z [spot] [spot]; GEOHASH z spot [spot]
GEODIST z spot spot [unit]; GEOSEARCH z FROMLONLAT lon lat BYRADIUS reach unit [ASC|DESC] [WITHCOORD] [WITHDIST] [WITHHASH]
GEOSEARCH z FROMMEMBER spot BYBOX reach reach unit [COUNT 2] [DESC] [WITHDIST]
GEOSEARCH z FROMLONLAT lon lat BYBOX reach reach unit; GEOSEARCHSTORE z3 z FROMMEMBER spot BYRADIUS reach unit
GEOSEARCHSTORE board z FROMLONLAT lon lat BYRADIUS reach unit [STOREDIST]; ZRANGE board|z 0 -1 WITHSCORES
GEOSEARCH z BYPOLYGON 4 12 36 17 37.5 14.5 38 13 40 [WITHCOORD]
GEORADIUS z lon lat reach unit [WITHDIST] [STORE|STOREDIST board]; GEORADIUS_RO z lon lat reach unit [COUNT count] [ANY] [WITHHASH]
GEORADIUSBYMEMBER z spot reach unit [ASC] [STORE board]; GEORADIUSBYMEMBER_RO z spot reach unit [WITHCOORD] [COUNT 2 ANY]
MSETEX 2 t genes t genes [NX|XX] [EX ttl] [KEEPTTL]; MSETEX 1 t genes [PXAT 4000200000000]; DEL t; BITCOUNT t n
LCS t t [LEN] [IDX] [MINMATCHLEN n] [WITHMATCHLEN]
"""),
]


class Ids:
    """Rising ids of entries. Some milliseconds have dozens."""

    def __init__(self, random: Random) -> None:
        self.random, self.made = random, [(1, 0)]

    def fill(self, word: str) -> str:
        ms, sequence = self.made[-1]
        if word == "next":
            self.made.append((ms, sequence + 1) if self.random.random() < 0.9 else (ms + self.random.choice([1, 9999]), 0))
            return "{}-{}".format(*self.made[-1]) if self.random.random() < 0.9 else f"{self.made[-1][0]}-*"
        return word.replace("old", "{}-{}".format(*self.random.choice(self.made[-25:])))


def generate(random: Random, choices: list[str], ids: Ids, wrong_share: float = WRONG_SHARE) -> list[str]:
    form = re.sub(r"\[(.*?)\]", lambda part: part[1] * (random.random() < 0.4), random.choice(choices))
    kinds = [random.choice(word.split("|")) for word in form.split()]
    words = [ids.fill(random.choice(WORDS.get(kind, [kind]))) for kind in kinds]
    if random.random() >= wrong_share or kinds[1] == "lex" and words[0] == "ZADD":
        return words
    # Valkey looks a centre up before it checks the other arguments. Unlike Redis 7.0, it checks the range of an absent string.
    if ("MEMBER" in form and "spot" in kinds) or (words[0] == "BITCOUNT" and choices in FAMILIES):
        return words
    at = random.randrange(1, len(words))
    # Valkey differs from Redis 7.0 in leading spaces and negative offsets. It quotes and collates text up to a zero byte.
    mistakes = MISTAKES if choices is FORMS else [it for it in MISTAKES[:-1] if (it, words[0]) != ("-1", "ZRANGE")]
    if kinds[at] in ("x", "nums", "board", "long") or (words[0], at) == ("SORT_RO", 1):
        words[at] = random.choice(WORDS["t"])
    elif kinds[at] in {*"hszltkp", *KEYS}:
        words[at] = random.choice(WORDS["k"] if kinds[at] != "lex" else WORDS["h"])
    elif BLOCKING.match(words[0]) or "BLOCK" in words:
        # Any other mistake might wait for ever.
        words[kinds.index("wait") if "wait" in kinds else kinds.index("BLOCK") + 1] = random.choice(["x", "-1", ""])
    elif words[0].endswith("SCAN") and at == 2:
        words[at] = "x"
    elif random.random() < 0.5:
        words[at] = random.choice(mistakes)
        if "f" in kinds:
            words[at] = words[at][:9]
    elif random.random() < 0.5 or TAKES_MORE.fullmatch(words[0]):
        del words[at:]
    else:
        words.append(random.choice(mistakes[1:]))
    # Redis 7.0 needs the end of a range. Valkey takes any word for FIELDS.
    if (words[0], len(words), choices in FAMILIES) == ("BITCOUNT", 3, False) or ("FIELDS" in kinds and "FIELDS" not in words):
        return words[:1]
    return words
