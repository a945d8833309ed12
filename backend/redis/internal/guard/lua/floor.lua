-- Remembers the latest time that the server's clock has shown, so that tokens go on rising if it is set
-- back. The key has the floor: a token that is 31 to 32 s ahead of that time, and so above every token
-- whose counter may expire early. See lib/counter.lua in package scripted.

-- noteClock raises the floor, and returns whether the server allows that. If the clock has been set back
-- by less than a day, it sets ARGV.floor and ARGV.floorKey instead. Tokens then reach the floor, so a "!"
-- after it keeps it in use until the clock has caught up. A floor that is further ahead comes from a
-- clock that was wrong.
local function noteClock(floorKey)
  local time, text = redis.call('TIME'), redis.pcall('GET', floorKey)
  local floor, inUse = string.match(type(text) == 'string' and text or '', '^(%d+)(!?)$')
  local now = time[1] * 1000000 + time[2]
  local lead = (floor or 0) - now
  local clockWasSetBack = lead > (inUse == '!' and 0 or 32e6) and lead < 86400e6
  if clockWasSetBack then
    ARGV.floor, ARGV.floorKey = floor, floorKey
    return inUse == '!' or not redis.pcall('SET', floorKey, floor .. '!', 'KEEPTTL').err
  elseif lead < 31e6 or lead > 32e6 then
    return not redis.pcall('SET', floorKey, string.format('%.0f', now + 32e6), 'PX', 86432000).err
  end
  return true
end
