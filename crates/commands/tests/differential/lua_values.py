"""Generates arguments as Lua source. A function without a signature here gets values of any type."""

import platform
from collections.abc import Callable, Sequence
from random import Random

Kind = Callable[[Random], str]

# The share of arguments that are replaced by a value of any type, and of calls with too few or too many arguments.
WRONG_SHARE = 0.12


def one_of(*choices: str | Kind) -> Kind:
    def choose(random: Random) -> str:
        choice = random.choice(choices)
        return choice if isinstance(choice, str) else choice(random)

    return choose


def quoted(text: str) -> str:
    """A Lua string with one byte for each character."""
    return '"' + "".join(c if " " <= c <= "~" and c not in '"\\' else f"\\{ord(c):03}" for c in text) + '"'


def strings(*texts: str) -> Kind:
    return one_of(*map(quoted, texts))


def joined(parts: Sequence[str], count_max: int) -> Kind:
    return lambda random: quoted("".join(random.choices(parts, k=random.randint(0, count_max))))


def list_of(element: Kind, count_max: int = 7) -> Kind:
    return lambda random: "{" + ", ".join(element(random) for _ in range(random.randint(0, count_max))) + "}"


def small(random: Random) -> str:
    return str(random.randint(-3, 9))


def any_int(random: Random) -> str:
    return str(random.randint(-(2**31) + 1, 2**32))


def fraction(random: Random) -> str:
    return repr(random.uniform(-1, 1) * 10.0 ** random.choice([-7, -4, 0, 1, 1, 2]))


# C leaves the conversion of these to an integer to the processor. InsiDB converts them as x86-64 does.
OUT_OF_RANGE = ["1e300", "-1e300", "math.huge", "-math.huge", "0/0", "2^63"] if platform.machine() == "x86_64" else []
# The lower 32 bits of these are small. Other large numbers keep Redis busy for seconds in some functions.
number = one_of(
    small, small, small, fraction, one_of("0.5", "-0.5", "2.5", "2^32 + 2", "-2^32 - 1", "2^53", *OUT_OF_RANGE)
)
large = one_of(number, any_int, one_of("2^31 - 1", "2^31", "-2^31", "1798235409000", "2^51 + 3"))
position = one_of(small, small, small, number, strings("2", " 3 ", "0x2", "1.9"), "nil")
numeral = joined(["1", "0", "7", "z", "f", ".", "-", " ", "e", "0x", "\0", "inf"], 4)

text = joined([*"aaabbc01 ,.()[]%^-", "ab", "X", "\0", "\n", "\r", "\v", '"', "\\", "/", "\x7f", "\x80", "\xff"], 9)
PATTERN_ITEMS = [*"aab.. ", *("%" + c for c in "acdlpsuwxzADSW.%(]"), "[ab]", "[^a]", "[a-c]", "[%d,]", "[]a]", "[a-]"]
PATTERN_GROUPS = ["(a)", "(.)", "(%w+)", "(.-)", "(a*(b?))", "()", "%1", "%2", "%b()", "%baa", "%f[%w]", "%f[%z]"]
PATTERN_PIECES = [*"^$*+-?()[]%\0", "[^", "%b", "%f", "%0", "\xff"]
pattern = one_of(
    joined([item + suffix for item in PATTERN_ITEMS for suffix in ["", "", *"*+-?"]], 2),
    joined([*PATTERN_GROUPS, ".", ".*", "a?", "^", "$"], 3),
    joined([*PATTERN_ITEMS, *PATTERN_GROUPS, *PATTERN_PIECES * 2], 4),
    joined("[[]]^%%-az", 7),
)
template = joined(["x", "%0", "%1", "%1", "%2", "%%", "%", "%a", "\0"], 3)
format_text = joined(
    ["%s", "%d", "%5.2f", "%q", "%x", "%c", "%g", "%-4s", "%05i", "%e", "%%", "%", "%y", "a", "%100d"], 2
)

function = one_of(
    "function(...) return ... end",
    # Without arguments it returns nil. As a reader for `load`, it would otherwise never end.
    "function(...) return (...) and select('#', ...) end",
    "function() end",
    "function() return false, 1 end",
    "function() return {} end",
    "function() error('raised') end",
    "function() error('raised', 0) end",
    "function() error({1}) end",
    "function() error({err = 'MINE raised'}) end",
    "function() return string.rep() end",
    "function() return redis.call('nope') end",
)
yielding = one_of(function, "function(a) return coroutine.yield(coroutine.yield(a, 1)) end")
comparison = one_of("nil", "nil", "function(a, b) return a > b end", "function() return true end", function)
scalar = one_of(number, text, "true", "false", "cjson.null")
key = one_of(small, small, "1.5", "25", "true", joined("abn", 2))
METATABLES = [
    "{__index = function(_, key) return 'default' end, __newindex = function() error('newindex') end}",
    "{__index = {7, 8, 9, a = 'inherited'}}",
    "{__call = function(_, ...) return ... end, __tostring = function() return 'shown' end}",
    "{__metatable = 'locked'}",
]


def table(random: Random) -> str:
    def field(random: Random) -> str:
        return f"[{key(random)}] = {element(random)}"

    element = one_of(scalar, scalar, scalar, scalar, list_of(scalar, 3), "{a = {b = {}}}")
    plain = one_of(list_of(small, 12), list_of(text), list_of(one_of(element, element, "nil")), list_of(field, 4))(
        random
    )
    return f"setmetatable({plain}, {random.choice(METATABLES)})" if random.random() < 0.15 else plain


def thread(random: Random) -> str:
    return f"coroutine.create({yielding(random)})"


anything = one_of(number, text, numeral, table, function, thread, one_of("nil", "true", "false", "cjson.null"), "nil")

JSON_SCALARS = [
    *[
        "true",
        "false",
        "null",
        "0",
        "-0",
        "12",
        "-1.5",
        "1e3",
        "1E-2",
        "1e999",
        "0.1",
        "12345678901234567890",
        '""',
        '"a"',
    ],
    *['"\\u00e4\\u0000"', '"\\ud83d\\ude00"', '"\\n\\/\\\\\\"\\b\\f\\r\\t"', '"\x80\xff"', '"\n"'],
]
JSON_MISTAKES = [
    *'[]{}:,"\\ \t\f\0-+.e0',
    "0x1F",
    "0x.8p1",
    "0x",
    "nan",
    "NaN",
    "Infinity",
    "inf",
    "tru",
    "\\u12",
    "\\ud800",
]


def json_text(random: Random) -> str:
    def value(depth: int) -> str:
        count = random.randint(0, 3)
        match random.randrange(4) if depth < 3 else 2:
            case 0:
                return "[" + ",".join(value(depth + 1) for _ in range(count)) + "]"
            case 1:
                return "{" + ", ".join(f'"{random.choice("abc")}": {value(depth + 1)}' for _ in range(count)) + "}"
            case _:
                return random.choice(JSON_SCALARS)

    json = value(0)
    for _ in range(random.choice([0, 0, 1, 1, 2])):
        at = random.randint(0, len(json))
        json = json[:at] + random.choice(["", *JSON_MISTAKES]) + json[at + random.randint(0, 2) :]
    return quoted(json)


json = one_of(json_text, json_text, json_text, joined([*JSON_MISTAKES, "1", "-"], 3))
encodable = one_of(table, table, scalar, fraction, "{[1798235409000] = 1}", "{[11] = 1, [12] = 2}", "{[0/1] = {}}")
switch = one_of("true", "false", "nil", strings("on", "off", "null"))
code = joined(
    ["return ", "return ", "1", "1 + ", "...", "#KEYS", "nope", "(", "\n", " ", "'a'", "\x1bLua", "\xff", "[=["], 3
)


def reader(random: Random) -> str:
    first = one_of(strings(" ", "return "), "true", "1")
    return f"reader({{{first(random)}, {code(random)}, {code(random)}}})"


chunk_name = one_of("nil", strings("=name", "@file", "plain"))
# Each of these stays a valid command, whatever follows it.
variadic_command = one_of("'exists', 'lua:a'", "'MGET', 'lua:a'", "'del', 'lua:a'", "'nope'")
command = one_of("'echo'", "'ECHO'", "'set', 'lua:a'", "'append', 'lua:a'", "'getset', 'lua:a'", "'multi'", "'nope'")
reply_text = joined(["ERR", "MINE", "a", " ", " ", "-", "\0", "\r\n", "\xff"], 4)

PACKED = [*"\0\1\x7f\xe0\xff\xc0\xc2\xc3\x90\x91\x92\x80\x81\xa0\xc1\xc4", "\xa1a", "\xd9\2ab", "\xda\0\1a", "\xdc\0\1"]
PACKED += ["\xde\0\1", "\xdd\0\0\0\1", "\xdb\0\0\0\1a", "\xca?\xc0\0\0", "\xcb@\t!\xfbTD-\x18"]
PACKED += [chr(tag) + "\xf1" * (1 << tag % 4) for tag in range(0xCC, 0xD4)]
packed = joined(PACKED, 6)
packable = one_of(table, table, scalar, large, fraction, "-129", "-2^15 - 1", "256", "2^16", "string.rep('a', 300)")
LAYOUT_NUMBERS = [*"bBhHlLTiIfdx<> !", "i1", "I2", "i3", "I8", "i9", "!2", "!4"]
layout = one_of(
    joined(LAYOUT_NUMBERS, 4), joined([*LAYOUT_NUMBERS, *"sc", "c0", "Bc0", "c2", "i0", "i33", "!3", "z", "?", "\0"], 4)
)
binary = joined([*"\0\1\2a\x80\xff", "abcd", "\0\0\0\0", "12345678"], 12)

# The kinds of each function's arguments. `bit*` stands for the functions of `bit` that are not named.
SIGNATURES: dict[str, list[Kind]] = {
    "bit*": [large, large, large],
    "bit.tohex": [large, position],
    "cjson*": [one_of(switch, small)],
    "cjson.decode": [json],
    "cjson.encode": [encodable],
    "cjson.encode_sparse_array": [switch, position, position],
    "cmsgpack.pack": [packable, packable],
    "cmsgpack*": [packed, position, one_of("nil", position)],
    "collectgarbage": [strings("count", "collect", "step", "restart", "other")],
    "coroutine*": [yielding],
    "coroutine.resume": [thread, anything],
    "coroutine.status": [thread],
    "error": [anything, one_of("nil", "0", "1", "2")],
    "getmetatable": [table],
    "ipairs": [table],
    "load": [reader, chunk_name],
    "loadstring": [code, chunk_name],
    "math*": [large, number],
    "math.random": [large, large],
    "next": [table, one_of("nil", key)],
    "pairs": [table],
    "pcall": [function, anything, anything],
    "rawget": [table, key],
    "rawset": [table, key, anything],
    "redis.acl_check_cmd": [variadic_command, text],
    "redis.call": [command, one_of(text, number, any_int)],
    "redis.error_reply": [reply_text],
    "redis.log": [small, text],
    "redis.pcall": [command, one_of(text, number, any_int)],
    "redis.set_repl": [position],
    "redis.setresp": [one_of("2", "3", position)],
    "redis.sha1hex": [text],
    "redis.status_reply": [reply_text],
    "select": [one_of(position, "'#'"), anything, anything],
    "setmetatable": [table, one_of("nil", *METATABLES)],
    "string*": [text, position, position],
    "string.char": [small, one_of("65", "255", "256")],
    "string.find": [text, pattern, position, one_of("nil", "nil", "false", "true", "0")],
    "string.format": [format_text, one_of(large, text), large],
    "string.gfind": [text, pattern],
    "string.gmatch": [text, pattern],
    "string.gsub": [text, pattern, one_of(template, template, function, "{a = 'A', b = false, 5, c = {}}"), position],
    "string.match": [text, pattern, position],
    "struct.pack": [layout, one_of(large, large, text), one_of(large, large, text), large],
    "struct*": [layout, binary, one_of("nil", "nil", small)],
    "table*": [table, function],
    "table.concat": [table, text, position, position],
    "table.insert": [table, position, anything],
    "table.remove": [table, position],
    "table.sort": [table, comparison],
    "tonumber": [numeral, one_of("nil", "nil", "2", "16", "36", small)],
    "unpack": [table, position, one_of(position, position, "9000")],
    "xpcall": [function, function],
}


def arguments(random: Random, name: str) -> list[str]:
    """The arguments of one call of a function."""
    name = name.replace(".new().", ".")
    kinds = SIGNATURES.get(name) or SIGNATURES.get(name.partition(".")[0] + "*") or [anything, anything]
    values = [anything(random) if random.random() < WRONG_SHARE else kind(random) for kind in kinds]
    if random.random() < 2 * WRONG_SHARE:
        values = values[: random.randrange(len(values))]
    elif random.random() < WRONG_SHARE:
        values.append(anything(random))
    if name == "error":
        # Above level 2 lie the frames of pcall, which is a Lua function in InsiDB.
        values[1:] = [kinds[1](random) for _ in values[1:2]]
    return values


def cjson_settings(random: Random) -> str:
    """Statements that change settings of the instance `json`."""
    settings = one_of(
        "json.encode_sparse_array(true)",
        "json.encode_sparse_array(false, 1, 2)",
        "json.encode_sparse_array(nil, 0)",
        "json.encode_max_depth(2) json.decode_max_depth(2)",
        lambda random: f"json.encode_number_precision({random.randint(1, 14)})",
        "json.encode_invalid_numbers(true)",
        "json.encode_invalid_numbers('null')",
        "json.decode_invalid_numbers(false)",
    )
    return " ".join(settings(random) for _ in range(random.randint(0, 3)))


def reply(random: Random) -> str:
    """A value for a script to return."""

    def typed(random: Random) -> str:
        return one_of(
            f"{{err = {reply_text(random)}}}",
            f"{{ok = {one_of(reply_text, small)(random)}}}",
            f"{{double = {one_of(small, '2.5', 'math.huge', text)(random)}}}",
            f"{{big_number = {one_of(numeral, reply_text)(random)}, map = {{}}}}",
            f"{{verbatim_string = {{format = {one_of(text, 'nil')(random)}, string = {text(random)}}}}}",
            f"{{map = {{[{key(random)}] = {reply(random)}}}}}",
            f"{{set = {list_of(small)(random)}}}",
        )(random)

    return one_of(anything, large, typed, typed, list_of(one_of(scalar, scalar, "nil", typed), 4))(random)
