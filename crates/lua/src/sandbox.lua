-- The globals that scripts see. This file and runner.lua are one chunk, which runs once in each interpreter. `host` has the
-- functions that are written in Rust.
--
-- Lua's own functions are used wherever possible. One is replaced only if it
--
-- - can run for long in C, where the hook cannot stop it,
-- - catches errors, whose location must be corrected (see location.rs), or
-- - bypasses metatables, on which the read-only tables depend.
--
-- A replacement passes invalid arguments on to the original, which raises the usual error. The originals are kept under
-- their own names, because Lua takes the name in that error from the variable.

local host = ...
local relocate = host.relocate

local collectgarbage, error, getmetatable, load, loadstring = collectgarbage, error, getmetatable, load, loadstring
local next, pairs, pcall, rawget, rawset, select = next, pairs, pcall, rawget, rawset, select
local setfenv, setmetatable, tonumber, tostring, type = setfenv, setmetatable, tonumber, tostring, type
local unpack, xpcall = unpack, xpcall
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
local char, format, gmatch = string.char, string.format, string.gmatch
local match, rep, sub = string.match, string.rep, string.sub
local max, min, modf, resume = math.max, math.min, math.modf, coroutine.resume

local globals = {
  _VERSION = _VERSION,
  assert = assert,
  error = error,
  gcinfo = gcinfo,
  getmetatable = getmetatable,
  ipairs = ipairs,
  rawequal = rawequal,
  select = select,
  setmetatable = setmetatable,
  tonumber = tonumber,
  tostring = tostring,
  type = type,
}

-- Arguments

local function is_text(value)
  local kind = type(value)
  return kind == "string" or kind == "number"
end

-- Converts an argument to 32 bits, as Lua's own functions do. Returns nil if it is not a number.
local function to_int(value)
  local number = tonumber(value)
  if not number then return nil end
  if not (-2 ^ 63 < number and number < 2 ^ 63) then return 0 end
  return (modf(number) + 2 ^ 31) % 2 ^ 32 - 2 ^ 31
end

-- The following functions can convert thousands of strings to numbers in one call, and a long string takes milliseconds. So
-- with more than a few arguments, the conversions are tried in Lua first, where the hook can stop them.

local function try_conversions(...)
  for index = 1, arg.n do
    tonumber(arg[index])
  end
end

local function tried(...)
  local _, _, _, _, _, _, _, _, ninth = ...
  if ninth then try_conversions(...) end
  return ...
end

function math.max(...) return max(tried(...)) end
function math.min(...) return min(tried(...)) end
function string.char(...) return char(tried(...)) end
function string.format(...) return format(tried(...)) end

local function extend(library, fields)
  for name, field in next, fields do
    library[name] = field
  end
  return library
end

-- Read-only tables. Each is an empty proxy, and `contents` maps it to the table with its fields.

local READONLY = "Attempt to modify a readonly table"
local contents = {}

local function refuse_change()
  error(READONLY, 2)
end

local function readonly(fields)
  local proxy = setmetatable({}, { __index = fields, __newindex = refuse_change, __metatable = false })
  contents[proxy] = fields
  return proxy
end

local environment = readonly(globals)

function globals.next(...)
  local fields = contents[(...)]
  if fields then return next(fields, select(2, ...)) end
  return next(...)
end

function globals.pairs(...)
  if contents[(...)] then return globals.next, (...), nil end
  return pairs(...)
end

function globals.rawget(...)
  local fields = contents[(...)]
  if fields then return rawget(fields, select(2, ...)) end
  return rawget(...)
end

function globals.rawset(...)
  if contents[(...)] then error(READONLY, 0) end
  return rawset(...)
end

-- Errors

-- In Redis, pcall returns the text of an error that is a table with the field `err`.
local function finish_pcall(succeeded, ...)
  if succeeded then return true, ... end
  local problem = ...
  if type(problem) ~= "table" then return false, relocate(problem) end
  local text = problem.err
  if is_text(text) then return false, text end
  return false, problem, text
end

function globals.pcall(...)
  return finish_pcall(pcall(...))
end

-- Lua calls a failing handler again with its own error, until the C stack is this deep.
local HANDLER_CALLS_MAX = 200

-- The handler runs after the stack is unwound. Lua would call it inside the hook that stops a script, where nothing could
-- stop the handler.
local function finish_xpcall(handler, succeeded, ...)
  if succeeded then return true, ... end
  local problem = ...
  for _ = 1, type(handler) == "function" and HANDLER_CALLS_MAX or 0 do
    succeeded, problem = pcall(handler, relocate(problem))
    if succeeded then return false, problem end
  end
  -- This constant also keeps Lua from allocating the same text for a failed coroutine, where a lack of memory ends the process.
  return false, "error in error handling"
end

function globals.xpcall(...)
  if select("#", ...) < 2 then return xpcall(...) end
  local called, handler = ...
  return finish_xpcall(handler, pcall(called))
end

local function finish_resume(succeeded, ...)
  if succeeded then return true, ... end
  return false, relocate((...))
end

function coroutine.resume(...)
  return finish_resume(resume(...))
end

-- Compilation

-- Some code takes quadratic time to compile. The hook can stop the compiler each time it reads this many bytes.
local PIECE_BYTES = 1024
-- The chunk's name is truncated to this length: messages show less of it anyway, and the hook reads it at calls.
local NAME_BYTES_MAX = 256

local function compile(code, name)
  -- The leading space keeps Lua from loading the code as bytecode, which could corrupt the process's memory.
  code = " " .. code
  local position = 0
  local function read()
    position = position + PIECE_BYTES
    return sub(code, position - PIECE_BYTES + 1, position)
  end
  -- Lua 5.1 can collect the chunk's name while it compiles: CVE-2025-49844.
  collectgarbage("stop")
  local compiled, problem = load(read, sub(name, 1, NAME_BYTES_MAX))
  collectgarbage("restart")
  if compiled then return setfenv(compiled, environment) end
  return nil, problem
end

function globals.loadstring(...)
  local code, name = ...
  if not is_text(code) or name ~= nil and not is_text(name) then return loadstring(...) end
  return compile(code, name or code)
end

-- All pieces are read first, so that no code of the script runs inside the compiler.
function globals.load(...)
  local read, name = ...
  if type(read) ~= "function" or name ~= nil and not is_text(name) then return load(...) end
  local pieces = {}
  while true do
    local succeeded, piece = pcall(read)
    if not succeeded then return nil, relocate(piece) end
    if piece == nil or piece == "" then return compile(concat(pieces), name or "=(load)") end
    if not is_text(piece) then return nil, relocate("[sandbox]:0: reader function must return a string") end
    pieces[#pieces + 1] = piece
  end
end

-- Memory. A script cannot tune the collector: these options do nothing, and return Lua's defaults.

local IGNORED_OPTIONS = { stop = 0, restart = 0, setpause = 200, setstepmul = 200 }

function globals.collectgarbage(...)
  local option, size = ...
  -- Lua compares the option up to its first zero byte.
  local default = type(option) == "string" and IGNORED_OPTIONS[match(option, "^%Z*")]
  if default and (size == nil or tonumber(size)) then return default end
  return collectgarbage(...)
end

-- Strings

local search, substitute = host.string.search, host.string.gsub

string.dump = nil
string.find, string.match = host.string.find, host.string.match

function string.rep(...)
  local text, count = ...
  if text == "" and tonumber(count) then return "" end
  return rep(...)
end

function string.gmatch(...)
  local text, pattern = ...
  if not (is_text(text) and is_text(pattern)) then return gmatch(...) end
  local from = 1
  local function advance(first, last, ...)
    if not first then return end
    from = last < first and first + 1 or last + 1
    return ...
  end
  return function()
    return advance(search(text, pattern, from))
  end
end

string.gfind = string.gmatch

-- Rust substitutes strings. Tables and functions are handled here, so that Rust never calls back into a script.
function string.gsub(...)
  local text, pattern, with, count_max = ...
  local kind = type(with)
  count_max = count_max == nil and 2 ^ 31 or to_int(count_max)
  if kind ~= "table" and kind ~= "function" or not (is_text(text) and is_text(pattern) and count_max) then
    return substitute(...)
  end
  local is_anchored = sub(pattern, 1, 1) == "^"
  local parts, copied, count, from = {}, 0, 0, 1

  local function replace(first, last, ...)
    if not first then return false end
    local new
    if kind == "table" then new = with[(...)] else new = with(...) end
    if new then
      if not is_text(new) then error("invalid replacement value (a " .. type(new) .. ")") end
      parts[#parts + 1] = sub(text, copied + 1, first - 1)
      parts[#parts + 1] = new
      copied = last
    end
    count, from = count + 1, last < first and first + 1 or last + 1
    return not is_anchored
  end

  while count < count_max and replace(search(text, pattern, from, kind)) do end
  parts[#parts + 1] = sub(text, copied + 1)
  return concat(parts), count
end

-- Tables

-- Sets each element from `first` to `last` to its neighbour. The range can have billions of elements: a position may be
-- negative, and a table with holes may be that long.
local function shift(list, first, last, step)
  if getmetatable(list) == nil then
    for index = first, last, step do
      list[index] = list[index + step]
    end
  else
    for index = first, last, step do
      rawset(list, index, rawget(list, index + step))
    end
  end
end

function table.insert(...)
  local list, position, value = ...
  if contents[list] then error(READONLY, 0) end
  position = select("#", ...) == 3 and type(list) == "table" and to_int(position)
  if not position then return insert(...) end
  shift(list, #list + 1, position + 1, -1)
  rawset(list, position, value)
end

function table.remove(...)
  local list, position = ...
  position = position and type(list) == "table" and to_int(position)
  if not position then return remove(...) end
  local last = #list
  if position < 1 or position > last then return end
  local value = rawget(list, position)
  shift(list, position, last - 1, 1)
  rawset(list, last, nil)
  return value
end

local function is_less(a, b)
  return a < b
end

function table.sort(...)
  local list, compare = ...
  if compare == nil and type(list) == "table" then return sort(list, is_less) end
  return sort(...)
end

local RESULTS_MAX = 8000

-- Lua counts the results in an integer that can overflow: CVE-2025-46817.
function globals.unpack(...)
  local list, first, last = ...
  if first and type(list) == "table" then
    first, last = to_int(first), last == nil and #list or to_int(last)
    if first and last and last - first >= RESULTS_MAX then error("too many results to unpack") end
  end
  return unpack(...)
end

-- cjson. Each instance has a table with the settings that differ from the defaults.

local function new_cjson(settings)
  local library = { _NAME = "cjson", _VERSION = "2.1.0", null = host.null }
  function library.new()
    return new_cjson({})
  end
  return extend(library, host.cjson(settings))
end

local cjson_settings = {}

-- Redis

local redis = extend({
  LOG_DEBUG = 0,
  LOG_VERBOSE = 1,
  LOG_NOTICE = 2,
  LOG_WARNING = 3,
  REPL_NONE = 0,
  REPL_AOF = 1,
  REPL_REPLICA = 2,
  REPL_SLAVE = 2,
  REPL_ALL = 3,
  REDIS_VERSION = host.redis_version,
  REDIS_VERSION_NUM = host.redis_version_number,
}, host.redis)

extend(redis, host.calls)

-- Globals

globals._G = environment
globals.bit = readonly(host.bit)
globals.cjson = readonly(new_cjson(cjson_settings))
globals.cmsgpack = readonly(extend({ _NAME = "cmsgpack", _VERSION = "lua-cmsgpack 0.4.0" }, host.cmsgpack))
globals.struct = readonly(host.struct)
globals.coroutine = readonly(coroutine)
globals.math = readonly(extend(math, host.math))
globals.os = readonly(host.os)
globals.redis = readonly(redis)
globals.server = globals.redis
globals.string = readonly(string)
globals.table = readonly(table)
getmetatable("").__metatable = readonly({ __index = globals.string })

local strict = {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
}
setmetatable(globals, strict)

-- No script can reach the interpreter's own globals. They are removed as a precaution, so the functions of this chunk
-- must use only locals.
local own_globals = _G
for name in next, own_globals do
  own_globals[name] = nil
end
