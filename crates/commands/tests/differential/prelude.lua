-- lua.py puts this before each batch of cases. It describes values as text that is the same on both servers.

local function describe(value, depth)
  local kind = type(value)
  if kind == "string" then return "'" .. value .. "'" end
  if kind == "number" then return string.format("%.17g", value) end
  if kind == "boolean" then return tostring(value) end
  if kind == "thread" then return coroutine.status(value) .. " thread" end
  if kind ~= "table" or depth == 8 then return kind end
  local fields = {}
  for key, field in pairs(value) do
    -- Redis adds the first field to errors for its statistics. The second is string.dump, which InsiDB does not offer.
    if key ~= "ignore_error_stats_update" and key ~= "dump" then
      fields[#fields + 1] = describe(key, depth + 1) .. "=" .. describe(field, depth + 1)
    end
  end
  table.sort(fields)
  return "{" .. table.concat(fields, " ") .. "}"
end

local function pack(...)
  return { n = select("#", ...), ... }
end

-- A function that is returned is tested too: it is called as the iterator of a `for` loop.
local function follow(results)
  local called, state, key = results[2], results[3], results[4]
  for turn = 1, type(called) == "function" and 6 or 0 do
    local step = pack(pcall(function() return called(state, key) end))
    results["call " .. turn], key = step, step[2]
    if not step[1] then break end
  end
  return results
end

-- Returns whether `call` has succeeded, and a description of its results and of its arguments afterwards.
local function case(arguments, call)
  local results = follow(pack(pcall(call, arguments)))
  return { results[1] and 1 or 0, describe(results, 0) .. " arguments " .. describe(arguments, 0) }
end

-- Returns a reader for `load`.
local function reader(pieces)
  local count = 0
  return function()
    count = count + 1
    return pieces[count]
  end
end

-- Returns the names of all values that can be reached from the globals, through fields and metatables.
local function reachable()
  local names, seen = {}, {}
  local function visit(name, value)
    if seen[value] then return end
    names[#names + 1] = { name, type(value), type(value) == "table" and "" or describe(value, 0) }
    if type(value) ~= "table" then return end
    seen[value] = true
    for key, field in pairs(value) do
      -- Redis 7.0 lacks this second name of `redis`.
      if key ~= "server" then visit(name == "_G" and key or name .. "." .. key, field) end
    end
  end
  visit("_G", _G)
  visit("getmetatable('')", getmetatable(""))
  visit("cjson.new()", cjson.new())
  return names
end
