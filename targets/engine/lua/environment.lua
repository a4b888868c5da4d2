-- The sandbox of scripts and functions.
--
-- Arguments of this chunk:
-- - library: calls a function of libraries.py.
-- - begin, finish, outside: see bounds.lua.
-- - report (optional): called when a script observes something that may differ on another server.
--
-- It returns compile, run, register, rawget, null and upvalues.
--
-- Redis patches Lua to support read-only tables. Here a read-only table is an empty proxy whose
-- metatable points to the contents, so the functions that ignore metatables are replaced.

local library, begin, finish, outside, report = ...
local getinfo, setfenv, loadstring = debug.getinfo, setfenv, loadstring
local type, error, pcall, pairs, next, tostring = type, error, pcall, pairs, next, tostring
local getmetatable, setmetatable, rawget, rawset = getmetatable, setmetatable, rawget, rawset
local xpcall, sub, format, select = xpcall, string.sub, string.format, select
local unpack, tonumber, math, find = unpack, tonumber, math, string.find
local G = _G
local READ_ONLY = 'Attempt to modify a readonly table'
local null = newproxy()
local libraries = {
  cjson = {'encode', 'decode', 'encode_max_depth', 'decode_max_depth', 'encode_invalid_numbers',
    'encode_keep_buffer'},
  struct = {'pack', 'unpack', 'size'},
  cmsgpack = {'pack', 'unpack', 'unpack_one', 'unpack_limit'},
  bit = {'tobit', 'tohex', 'bnot', 'band', 'bor', 'bxor', 'lshift', 'rshift', 'arshift', 'rol', 'ror',
    'bswap'}}

local raw, ask -- callbacks of the current run: execute a command, and handle other requests
local lenient -- whether a run may temporarily modify the libraries, as in Redis 6.2
local shortest -- whether number arguments use the shortest round-trip format
local registered -- the functions of the library that is being loaded

-- Unwrap the (success, results...) of a library call, raising its error on failure.
local function checked(done, first, ...)
  if not done then error(first, 3) end
  return first, ...
end

-- Report that the script observed something that may differ on another server.
local function unspecified(what)
  if report then outside(report, what) end
end

-- Report a traversal of a table, unless it is a sequence or has a single entry.
local function traversing(t)
  if not report or type(t) ~= 'table' then return end
  local count, ordered = 0, true
  for key in next, t do
    count = count + 1
    ordered = ordered and key == count
  end
  if count > 1 and not ordered then unspecified('the order of a Lua table') end
end

-- --- read-only tables

local shown = {} -- the contents of each proxy
local hidden = {} -- the metatable that scripts see on a proxy

-- The __newindex of a proxy: reject the assignment, unless this run may modify libraries.
local function refuse(guard, name, value)
  if not lenient or rawget(shown[guard], '_G') then error(READ_ONLY, 2) end
  rawset(guard, name, value)
end

-- Return a read-only proxy for `content`. `guard` is an optional table to use as the proxy.
local function guarded(content, guard)
  guard = guard or {}
  shown[guard] = content
  return setmetatable(guard, {__index = content, __newindex = refuse, __metatable = hidden})
end
guarded({}, hidden)

-- Make a table raise an error for missing keys.
local function strict(content)
  return setmetatable(content, {__index = function(_, name)
    error(format("Script attempted to access nonexistent global variable '%s'", tostring(name)), 2)
  end})
end

-- Remove whatever a run has stored in the proxies: table.insert also ignores metatables.
local function restore()
  for guard in next, shown do
    if next(guard) ~= nil then
      for name in next, guard do rawset(guard, name, nil) end
    end
  end
end

-- Wrap a function that modifies a table, so that it rejects read-only proxies.
local function changing(f)
  return function(t, ...)
    if shown[t] then error(READ_ONLY, 2) end
    return f(t, ...)
  end
end

-- Wrap a function that reads a table raw, so that it sees the contents of a proxy.
local function reading(f)
  return function(t, ...) return f(shown[t] or t, ...) end
end

-- --- the globals of scripts

local function random(...)
  local count, low, high = select('#', ...), ...
  unspecified('math.random')
  if count == 0 then return outside(ask, {'random'}) end
  if count > 2 then error('wrong number of arguments', 2) end
  for place = 1, count do
    local bound = tonumber((select(place, ...)))
    if not bound or bound ~= bound or bound < -2^53 or bound > 2^53 then
      error("bad argument #" .. place .. " to 'random' (number expected)", 2)
    end
  end
  if count == 1 then low, high = 1, low end
  low, high = math.floor(tonumber(low)), math.floor(tonumber(high))
  if low > high then
    error("bad argument #" .. count .. " to 'random' (interval is empty)", 2)
  end
  return low + math.floor(outside(ask, {'random'}) * (high - low + 1))
end

local function randomseed(seed)
  if not tonumber(seed) then error("bad argument #1 to 'randomseed' (number expected)", 2) end
  outside(ask, {'seed', format('%.17g', seed)})
end

-- Format a Lua number as a command argument.
local function argument(number)
  if not shortest or (number % 1 == 0 and number > -2^53 and number < 2^53) then
    return format('%.17g', shortest and number == 0 and 0 or number)
  end
  return checked(outside(library, 'redis', 'argument', number))
end

-- Pass a command's arguments to a Python function as a table, since there may be more than `unpack`
-- supports. Non-strings become false.
local function with_words(f, ...)
  local words, count = {...}, select('#', ...)
  for i = 1, count do
    local kind = type(words[i])
    if kind ~= 'string' then words[i] = kind == 'number' and argument(words[i]) end
  end
  return outside(f, words)
end

-- Raise an error reply as a Lua error, and return any other reply.
local function raising(reply)
  if type(reply) == 'table' and rawget(reply, 'err') then error(reply, 0) end
  return reply
end

-- Return an error reply unless the caller received exactly one argument, a string.
local function one_text(count, text)
  if count == 1 and type(text) == 'string' then return nil end
  return {err = 'ERR wrong number or type of arguments'}
end

local function constants(api, version)
  api.log = function() end
  api.LOG_DEBUG, api.LOG_VERBOSE, api.LOG_NOTICE, api.LOG_WARNING = 0, 1, 2, 3
  api.REDIS_VERSION, api.REDIS_VERSION_NUM = version.text, version.number
  return api
end

-- Build the `redis` table of a server version.
local function api_of(version)
  return constants({
    error_reply = function(...)
      local text = ...
      local wrong = one_text(select('#', ...), text)
      if wrong then return wrong end
      if sub(text, 1, 1) == '-' then return {err = sub(text, 2)} end
      return {err = find(text, ' ', 1, true) and text or 'ERR ' .. text}
    end,
    status_reply = function(...)
      return one_text(select('#', ...), (...)) or {ok = (...)}
    end,
    sha1hex = function(...)
      if select('#', ...) ~= 1 then error('wrong number of arguments', 0) end
      return checked(outside(library, 'redis', 'sha1hex', ...))
    end,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    replicate_commands = function() return true end,
    set_repl = function(...) raising(with_words(ask, 'set_repl', ...)) end,
    setresp = function(...) raising(with_words(ask, 'setresp', ...)) end,
    acl_check_cmd = function(...)
      unspecified('acl_check_cmd')
      return raising(with_words(ask, 'may', ...))
    end,
    pcall = function(...) return with_words(raw, ...) end,
    call = function(...) return (raising(with_words(raw, ...))) end,
  }, version)
end

-- Copy the entries of `from` that `more` lacks into `more`, and return `more`.
local function with(from, more)
  for name, value in pairs(from) do
    if more[name] == nil then more[name] = value end
  end
  return more
end

local function compile(text, source, environment)
  -- Reject precompiled bytecode, which starts with ESC and could escape the sandbox.
  if sub(text, 1, 1) == '\27' then
    return nil, source .. ":1: unexpected symbol near 'char(27)'"
  end
  local f, why = loadstring(text, '@' .. source)
  if not f then return nil, why end
  return environment and setfenv(f, environment) or f
end

-- Build the globals that a running script or function sees.
local function globals_of(version, guard)
  local env = {_G = guard, rawset = changing(rawset), setmetatable = changing(setmetatable),
    rawget = reading(rawget), next = reading(next)}
  for _, name in ipairs({'assert', 'error', 'ipairs', 'rawequal', 'select', 'tonumber', 'type',
    'unpack', '_VERSION'}) do env[name] = G[name] end
  if report then
    local plain = env.next
    env.next = function(t, key)
      if key == nil then traversing(shown[t] or t) end
      return plain(t, key)
    end
  end
  env.pairs = function(t)
    traversing(t)
    if shown[t] then return env.next, t, nil end
    return pairs(t)
  end
  local function foreach(t, f)
    traversing(t)
    return G.table.foreach(t, f)
  end
  env.string = guarded(G.string)
  env.table = guarded(report and with(G.table, {foreach = foreach}) or G.table)
  env.math = guarded(with(math, {random = random, randomseed = randomseed}))
  env.getmetatable = function(value)
    if type(value) == 'table' then return getmetatable(value) end
    return nil
  end
  env.tostring = function(value)
    local kind = type(value)
    if kind == 'function' or kind == 'userdata' or kind == 'thread' or
       (kind == 'table' and not (getmetatable(value) or {}).__tostring) then
      unspecified('an address')
      return kind
    end
    return tostring(value)
  end
  env.pcall = function(f, ...)
    local results = {pcall(f, ...)}
    local why = results[2]
    if not results[1] then unspecified('a caught error') end
    if not results[1] and type(why) == 'table' and rawget(why, 'err') then results[2] = why.err end
    return unpack(results, 1, table.maxn(results))
  end
  -- Run the handler after pcall returns. If it ran inside an error raised by the limits, it would
  -- not be metered.
  env.xpcall = function(f, handler)
    local results = {pcall(f)}
    if results[1] then return unpack(results, 1, table.maxn(results)) end
    unspecified('a caught error')
    return false, (select(2, pcall(handler, results[2])))
  end
  env.loadstring = function(text)
    if #text > 1048576 then return nil, 'the text is too big' end
    return compile(text, 'user_script', guard)
  end
  for name, functions in pairs(libraries) do
    local made = name == 'cjson' and {null = null} or {}
    for _, f in ipairs(functions) do
      made[f] = function(...) return checked(outside(library, name, f, ...)) end
    end
    env[name] = guarded(made)
  end
  env.redis = guarded(api_of(version))
  if version.valkey then env.server = env.redis end
  local function clock()
    unspecified('os.clock')
    return outside(ask, {'clock'})
  end
  if version.clock then env.os = guarded({clock = clock}) end
  return strict(env)
end

-- --- the globals of library code

local function register_function(...)
  if not registered then
    error({err = 'ERR redis.register_function can only be called on FUNCTION LOAD command'})
  end
  raising(outside(registered, ...))
end

local function loading_globals_of(version)
  local api = guarded(strict(constants({register_function = register_function}, version)))
  -- Offer both names in every version, because every version must be able to load a library that
  -- any other version has written to the log.
  return strict({redis = api, server = api})
end

-- --- runs

-- Convert a raised value to {err = message, at = 'user_script:line'}, as Redis reports it.
local function raised(why)
  local at, level = nil, 2
  repeat at, level = getinfo(level, 'Sl'), level + 1 until not at or sub(at.source, 1, 6) == '@user_'
  if type(why) ~= 'table' then why = {err = 'ERR ' .. tostring(why)} end
  return {err = rawget(why, 'err'), at = at and sub(at.source, 2) .. ':' .. at.currentline}
end

-- A library's functions keep the globals table that they were created with, but need different
-- globals when called. So there is a single proxy, whose contents each run sets.
local globals = guarded({})
local globals_meta = debug.getmetatable(globals)
local running, loading = {}, {}  -- by version

-- Call `f` with `content` as its globals, under the limits of bounds.lua.
local function bounded(content, units, f)
  shown[globals], globals_meta.__index = content, content
  begin(units)
  local done, reply = xpcall(f, raised)
  finish()
  restore()
  return done, reply
end

-- Run a script or a function. `passed` is true for a function, which takes its keys and arguments
-- as parameters instead of as KEYS and ARGV.
local function run(f, version, units, keys, argv, passed, ...)
  raw, ask = ...
  lenient, shortest = version.lenient, version.shortest
  local content = running[version] or globals_of(version, globals)
  running[version] = content
  if not passed then content.KEYS, content.ARGV = keys, argv end
  local done, reply = bounded(content, units, passed and function() return (f(keys, argv)) end or f)
  -- Drop these references, which would keep a server's data alive.
  raw, ask, content.KEYS, content.ARGV = nil, nil, nil, nil
  return done, reply
end

-- Run a library's code. `note` receives the arguments of each redis.register_function.
local function register(f, version, units, note)
  registered, lenient = note, false
  loading[version] = loading[version] or loading_globals_of(version)
  local done, reply = bounded(loading[version], units, f)
  registered = nil
  return done, reply
end

-- Return the variables captured by a function, or by the functions that it captures, as a map from
-- name to whether the variable holds a table.
local function upvalues(f, found, seen)
  found, seen = found or {}, seen or {}
  if seen[f] or sub(getinfo(f, 'S').source, 1, 6) ~= '@user_' then return found end
  seen[f] = true
  for i = 1, getinfo(f, 'u').nups do
    local name, value = debug.getupvalue(f, i)
    found[name] = found[name] or (type(value) == 'table' and not shown[value])
    if type(value) == 'function' then upvalues(value, found, seen) end
  end
  return found
end

local function compile_script(text, source) return compile(text, source, globals) end

return compile_script, run, register, rawget, null, upvalues
