-- Compiles and runs scripts and libraries of functions. It continues sandbox.lua, and returns the functions that Rust calls.

-- Each script, or each library's functions by their names, under the number that Rust has given it.
local kept = {}

-- Returns the message of a syntax error, or nil.
local function keep(number, code, name)
  local script, problem = compile(code, name)
  kept[number] = script
  return problem
end

local function forget()
  kept, globals.KEYS, globals.ARGV = {}, nil, nil
  collectgarbage()
end

-- Libraries

local lower = globals.string.lower
local FLAGS = {
  ["no-writes"] = 1, ["allow-oom"] = 2, ["allow-stale"] = 4, ["no-cluster"] = 8, ["allow-cross-slot-keys"] = 16,
}

-- The functions of the library that is being loaded.
local registered

local function check(holds, problem)
  if not holds then error({ err = "ERR " .. problem }) end
end

local function flag_bits(flags)
  local bits, seen = 0, {}
  for index = 1, #flags do
    local bit = is_text(flags[index]) and FLAGS[lower(flags[index])]
    check(bit, "unknown flag given")
    bits, seen[bit] = seen[bit] and bits or bits + bit, true
  end
  return bits
end

local function named_arguments(arguments)
  local entry = { flags = 0 }
  for key, value in next, arguments do
    check(is_text(key), "named argument key given to server.register_function is not a string")
    key = lower(key)
    if key == "function_name" or key == "description" then
      check(is_text(value), key .. " argument given to server.register_function must be a string")
      entry[key] = tostring(value)
    elseif key == "callback" then
      check(type(value) == "function", "callback argument given to server.register_function must be a function")
      entry.callback = value
    else
      check(key == "flags", "unknown argument given to server.register_function")
      check(type(value) == "table",
        "flags argument to server.register_function must be a table representing function flags")
      entry.flags = flag_bits(value)
    end
  end
  check(entry.function_name, "server.register_function must get a function name argument")
  check(entry.callback, "server.register_function must get a callback argument")
  return entry
end

local function register_function(...)
  check(registered, "server.register_function can only be called on FUNCTION LOAD command")
  local count, first, callback = select("#", ...), ...
  check(count == 1 or count == 2, "wrong number of arguments to server.register_function")
  if count == 1 then
    check(type(first) == "table", "calling server.register_function with a single argument is only applicable to Lua " ..
      "table (representing named arguments).")
    registered[#registered + 1] = named_arguments(first)
  else
    check(is_text(first), "first argument to server.register_function must be a string")
    check(type(callback) == "function", "second argument to server.register_function must be a function")
    registered[#registered + 1] = { function_name = tostring(first), callback = callback, flags = 0 }
  end
end

-- While it is loaded, a library sees no data, clock or random number. So it registers the same functions on every node.
local registrar = setmetatable({ register_function = register_function, log = redis.log }, strict)
for name, constant in next, redis do
  if match(name, "^LOG_") or match(name, "^REDIS_") then registrar[name] = constant end
end
registrar = readonly(registrar)
local loading_globals = setmetatable({ redis = registrar, server = registrar }, strict)
local library_access = { __index = globals, __newindex = refuse_change, __metatable = false }
local library_environment = setmetatable({}, library_access)

-- Returns the message of an error, or the list of the library's functions.
local function open(number, code, name)
  local library, problem = compile(code, name)
  if not library then return "Error compiling function: " .. problem end
  local entries, callbacks = {}, {}
  registered, library_access.__index = entries, loading_globals
  local succeeded, failure = pcall(setfenv(library, library_environment))
  registered, library_access.__index = nil, globals
  if not succeeded then
    return "Error registering functions: " .. (type(failure) == "table" and failure.err or "ERR " .. relocate(failure))
  end
  for index = 1, #entries do
    callbacks[entries[index].function_name] = entries[index].callback
  end
  kept[number] = callbacks
  collectgarbage()
  return entries
end

-- Runs

-- Returns the result and nil, or the error and its line. The line is -1 if Lua has called no handler, for lack of memory.
local function run(number, keys, args, function_name)
  if cjson_settings.is_changed then
    for setting in next, cjson_settings do
      cjson_settings[setting] = nil
    end
  end
  local called = kept[number]
  if function_name then
    local callback = called[function_name]
    called = function() return callback(keys, args) end
  else
    globals.KEYS, globals.ARGV = keys, args
  end
  local succeeded, result = xpcall(called, host.handle_error)
  globals.KEYS, globals.ARGV = nil, nil
  if succeeded then return result, nil end
  if type(result) == "table" then return result.error, result.line end
  return nil, -1
end

-- Lua 5.1 does not collect garbage when an allocation fails. So a collection starts as soon as the heap has grown by half, and
-- finishes almost at once.
collectgarbage("setpause", 150)
collectgarbage("setstepmul", 10000)
collectgarbage("restart")

return keep, run, forget, open
