-- Wraps the Lua functions that can run for long in C, so that they charge for their work first. The
-- arguments of this chunk are the most steps that a pattern may take in C, `spend` from bounds.lua,
-- a function that returns whether the script pauses, and the functions that patterns.lua returns.

local steps_max, spend, pauses, find_pattern, match_pattern, find_long, foreach, foreachi = ...
local string, table, type, error, pcall, unpack = string, table, type, error, pcall, unpack
local select, tostring, tonumber, getinfo = select, tostring, tonumber, debug.getinfo
local byte, sub, find, gsub, rep, format = string.byte, string.sub, string.find, string.gsub,
  string.rep, string.format
local maxn, insert, remove, concat, sort = table.maxn, table.insert, table.remove, table.concat,
  table.sort
local BYTES = 16  -- processing this many bytes costs as much as one instruction

-- Raise a C function's error at the location of the calling script.
local function complain(name, why)
  if type(why) ~= 'string' or find(why, '^user_%a+:%d+: ') then error(why, 0) end
  local at, level = nil, 2
  repeat at, level = getinfo(level, 'Sl'), level + 1 until not at or sub(at.source, 1, 6) == '@user_'
  local place = at and sub(at.source, 2) .. ':' .. at.currentline .. ': ' or ''
  error(place .. gsub(why, "'%?'", "'" .. name .. "'"), 0)
end

-- Call a C function with invalid arguments, in order to raise its own error message.
local function refuse(name, f, ...)
  local _, why = pcall(f, ...)
  complain(name, why)
end

-- Return the results of a protected call, or raise its error.
local function results(name, done, ...)
  if not done then complain(name, (...)) end
  return ...
end

local function is_text(value) return type(value) == 'string' or type(value) == 'number' end

for _, name in ipairs({'upper', 'lower', 'reverse'}) do
  local f = string[name]
  string[name] = function(...)
    local text = ...
    if not is_text(text) then refuse(name, f, ...) end
    spend(#tostring(text) / BYTES, #tostring(text))
    return f(text)
  end
end

function string.rep(...)
  local text, count = ...
  count = tonumber(count)
  if not is_text(text) or not count then refuse('rep', rep, ...) end
  local size = #tostring(text) * count
  if not (size > 0) then return '' end
  spend(size / BYTES + count, size)
  return rep(text, count)
end

function string.format(...)
  local size = 0
  for i = 1, select('#', ...) do
    local word = select(i, ...)
    if type(word) == 'string' then size = size + #word end
  end
  spend(size / BYTES, 2 * size)
  return results('format', pcall(format, ...))
end

function string.byte(...)
  local text, first, last = ...
  if is_text(text) and type(last) == 'number' then
    local size = #tostring(text)
    spend(last < 0 and size or math.min(size, last))
  end
  return results('byte', pcall(byte, ...))
end

function table.concat(...)
  local list, between = ...
  if type(list) ~= 'table' then refuse('concat', concat, ...) end
  local size, count = 0, #list
  spend(count)
  -- Estimate the size from a sample, since an exact sum would cost as much as the concatenation.
  for i = 1, count, math.ceil(count / 100 + 1) do
    size = size + (type(list[i]) == 'string' and #list[i] or 8)
  end
  size = size * math.ceil(count / 100 + 1) + count * (is_text(between) and #tostring(between) or 0)
  spend(size / BYTES, size)
  return results('concat', pcall(concat, ...))
end

function table.insert(...)
  local list = ...
  if type(list) == 'table' and select('#', ...) > 2 then spend(#list) end
  results('insert', pcall(insert, ...))
end

function table.remove(...)
  local list = ...
  if type(list) == 'table' and select('#', ...) > 1 then spend(#list) end
  return results('remove', pcall(remove, ...))
end

function table.maxn(...)
  local list = ...
  if type(list) ~= 'table' then refuse('maxn', maxn, ...) end
  local greatest = maxn(list)
  spend(#list)
  return greatest
end

function table.sort(...)
  local list = ...
  if type(list) == 'table' then spend(#list * 20) end
  results('sort', pcall(sort, ...))
end

table.foreach, table.foreachi = foreach, foreachi

-- Return whether a number of steps is too high for C. A script that pauses has a lower limit, since
-- its server cannot renew its lease during the call.
local function too_many(steps)
  return steps > steps_max or (steps > steps_max / 10 and pauses())
end

-- Return whether a pattern may take too many steps in C. Each repetition may try every
-- length, each option both branches, and an unanchored pattern every position. A greedy repetition
-- at the end, or the only repetition in an anchored pattern, never backtracks. Each step may scan
-- the whole pattern: one long class, or literals up to the first mismatch.
local function may_take_long(text, pattern, anchors)
  local size = #text
  local simple = find(pattern, '^[^*+?%-]*[*+]$') and not find(pattern, '%%b')
  if simple then return too_many((size + 1) * #pattern) end
  local _, repeated = gsub(pattern, '[*+-]', '')
  local _, balanced = gsub(pattern, '%%b', '')
  local _, optional = gsub(pattern, '?', '')
  local anchored = anchors and byte(pattern, 1) == 94
  local tries = (size + 1) ^ (repeated + balanced + (anchored and 0 or 1)) * 2 ^ optional
  return too_many(tries * math.max(#pattern, 1))
end

-- Convert the `init` argument of string.find, which may be negative, to a start position.
local function first_place(text, init)
  init = tonumber(init) or 1
  if init < 0 then init = math.max(#text + init + 1, 1) elseif init == 0 then init = 1 end
  return math.min(init, #text + 1)
end

-- Drop the start and end of a match, and return only its captures.
local function captured(first, after, ...) return ... end

-- Plain substring search: in C, which compares up to #text * #pattern bytes in bulk, or in Lua.
local function find_plain(text, pattern, init)
  if #text * #pattern <= steps_max * 64 then
    spend(#text * #pattern / 1024)
    return find(text, pattern, init, true)
  end
  return find_long(text, pattern, first_place(text, init))
end

for name, f in pairs({find = find, match = string.match}) do
  string[name] = function(...)
    local text, pattern, init, plain = ...
    if not is_text(text) or not is_text(pattern) then refuse(name, f, ...) end
    text, pattern = tostring(text), tostring(pattern)
    spend(#text / BYTES)
    if name == 'find' and plain then
      return find_plain(text, pattern, init)
    elseif not may_take_long(text, pattern, true) then
      return results(name, pcall(f, text, pattern, init))
    elseif name == 'find' then
      return results(name, pcall(find_pattern, text, pattern, first_place(text, init), true))
    end
    return captured(results(name, pcall(match_pattern, text, pattern, first_place(text, init),
      true)))
  end
end

local gmatch = string.gmatch
string.gfind = function(...) return string.gmatch(...) end  -- the name of gmatch in Lua 5.0
function string.gmatch(...)
  local text, pattern = ...
  if not is_text(text) or not is_text(pattern) then refuse('gmatch', gmatch, ...) end
  text, pattern = tostring(text), tostring(pattern)
  spend(#text / BYTES)
  if not may_take_long(text, pattern, false) then return gmatch(text, pattern) end
  local place = 1
  local function next_match(i, after, ...)
    if not i then return nil end
    place = after == i and after + 1 or after
    return ...
  end
  return function()
    if place > #text + 1 then return nil end
    return next_match(results('gmatch', pcall(match_pattern, text, pattern, place, false)))
  end
end

-- Return the replacement for a match, as add_value in lstrlib.c does.
local function replacement(with, whole, ...)
  local kind, first = type(with), ...
  local value
  if kind == 'table' then
    value = with[first]
  elseif kind == 'function' then
    value = with(...)
  else
    local captured = {...}
    value = gsub(with, '%%(.?)', function(c)
      if not find(c, '^%d') then return c end
      if c == '0' then return whole end
      local number = tonumber(c)
      if number > #captured then error('invalid capture index', 0) end
      return tostring(captured[number])
    end)
  end
  if not value then return whole end
  if not is_text(value) then error('invalid replacement value (a ' .. type(value) .. ')', 0) end
  return tostring(value)
end

-- string.gsub implemented in Lua, for calls that could take too long in C.
local function substitute(text, pattern, with, most)
  local anchored = sub(pattern, 1, 1) == '^'
  local parts, place, count = {}, 1, 0
  local function one(i, after, ...)
    if not i then return nil end
    parts[#parts + 1] = sub(text, place, i - 1)
    parts[#parts + 1] = replacement(with, sub(text, i, after - 1), ...)
    count = count + 1
    if after == i then
      parts[#parts + 1] = sub(text, i, i)
      after = after + 1
    end
    return after
  end
  while count < most and place <= #text + 1 do
    local after = one(match_pattern(text, pattern, place, true))
    if not after then break end
    place = after
    if anchored then break end
  end
  parts[#parts + 1] = sub(text, place)
  return concat(parts), count
end

function string.gsub(...)
  local text, pattern, with, most = ...
  local kind = type(with)
  if not is_text(text) or not is_text(pattern) or not (is_text(with) or kind == 'table'
      or kind == 'function') or not (most == nil or tonumber(most)) then
    refuse('gsub', gsub, ...)
  end
  text, pattern = tostring(text), tostring(pattern)
  spend(#text / BYTES)
  local changed, count
  local long = is_text(with) and #tostring(with) * (#text + 1) > steps_max
  if long or may_take_long(text, pattern, true) then
    changed, count = results('gsub', pcall(substitute, text, pattern, with, tonumber(most)
      or math.huge))
  else
    changed, count = results('gsub', pcall(gsub, text, pattern, with, most))
  end
  spend(#changed / BYTES + count)
  return changed, count
end
