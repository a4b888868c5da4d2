-- Enforces a script's limits on instructions, work in C functions, time and memory.
--
-- Arguments of this chunk:
-- - memory_max: the memory limit in bytes.
-- - long_units: the work from which a call of a C function counts as long.
-- - is_late: returns whether the script must stop.
-- - more: grants more units of work.
-- - before_long_call: called before a long call, which cannot be interrupted.
-- - lift, set: disable and enable the memory limit.
--
-- It returns the functions begin, finish, outside and spend.

local memory_max, long_units, is_late, more, before_long_call, lift, set = ...
local sethook, getinfo, error, collectgarbage = debug.sethook, debug.getinfo, error, collectgarbage
local STEP = 100  -- instructions from one check to the next
local left = 0

-- Once a limit is hit, every instruction fails, so that the script's pcall cannot catch the error.
-- This includes functions that C may call repeatedly on the script's behalf.
local function fail()
  sethook(fail, '', 1)
  local source = getinfo(2, 'S').source
  if source ~= '=environment' and source ~= '=bounds' then error('script ran for too long', 0) end
end

-- Charge units of work, and abort the script if it has exceeded a limit.
local function use(units)
  left = left - units
  if left < 0 then
    lift()
    left = more()
    set()
  end
  if is_late() then sethook(fail, '', 1) end
end

local function check() use(STEP) end

-- Start metering a run that has an initial budget of `units`.
local function begin(units)
  left = units
  collectgarbage('setpause', 120)  -- Lua 5.1 does not collect garbage when memory runs out
  set()
  sethook(check, '', STEP)
end

local function finish()
  sethook()
  lift()
end

-- Re-enable the limits after a call to Python, and pass its results through.
local function inside(...)
  set()
  if is_late() then sethook(fail, '', 1) end
  return ...
end

-- Call a Python function. The memory limit is lifted meanwhile, because the conversion of values is
-- unprotected and must not fail.
local function outside(f, ...)
  lift()
  return inside(f(...))
end

-- Charge for the work of a C function that needs `bytes` of memory.
local function spend(units, bytes)
  if units >= long_units then outside(before_long_call) end
  left = left - units
  if left < 0 then use(0) end
  if bytes and bytes > 1048576 then
    if collectgarbage('count') * 1024 + bytes > memory_max / 2 then collectgarbage() end
    if collectgarbage('count') * 1024 + bytes > memory_max then error('not enough memory', 0) end
  end
end

return begin, finish, outside, spend
