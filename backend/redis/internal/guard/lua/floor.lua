-- Remembers the latest time that the server's clock has shown, so that tokens go on rising if it is set
-- back. The key has the floor: a token that is 31 to 32 s ahead of that time, and so above every token
-- whose counter may expire early. See lib/counter.lua in package scripted.
--
-- While the clock is behind, the script that draws a token needs the floor. That script also runs without
-- the guard, and Redis allows no global variables. So it gets two fields of ARGV, which are nil otherwise:
--
--   ARGV.clockFloor     the floor, which takes the place of a missing counter
--   ARGV.clockFloorKey  the floor's key, for a script that has to raise it

-- noteClock raises the floor. It returns whether the server allows that, and whether the clock has been set
-- back by less than a day. In that case it sets the two fields instead. Tokens then reach the floor, so a "!"
-- after it keeps it in use until the clock has caught up. A floor that is further ahead comes from a
-- clock that was wrong.
local function noteClock(floorKey)
  local time, text = redis.call('TIME'), redis.pcall('GET', floorKey)
  local floor, inUse = string.match(type(text) == 'string' and text or '', '^(%d+)(!?)$')
  local now = time[1] * 1000000 + time[2]
  local lead = (floor or 0) - now
  local clockWasSetBack = lead > (inUse == '!' and 0 or 32e6) and lead < 86400e6
  local isStored = true
  if clockWasSetBack then
    ARGV.clockFloor, ARGV.clockFloorKey = floor, floorKey
    isStored = inUse == '!' or not redis.pcall('SET', floorKey, floor .. '!', 'KEEPTTL').err
  elseif lead < 31e6 or lead > 32e6 then
    isStored = not redis.pcall('SET', floorKey, string.format('%.0f', now + 32e6), 'PX', 86432000).err
  end
  return isStored, clockWasSetBack
end
