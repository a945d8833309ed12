-- Draws a token from a counter, for Tokens. It expects hasFloor, of guard.WithFloor.

local counterKey = KEYS[1] -- the last token drawn, in decimal
local floor = ARGV[1]      -- the least token; 0: none
local shortLife = ARGV[2]  -- how long the counter is kept if the server has a floor, in milliseconds
local longLife = ARGV[3]   -- otherwise, how long it is kept after this server's clock has reached it

-- Returns  the token: more than the last one, and at least the floor and this
--          server's clock in microseconds
--
-- So a counter that is lost goes on above all that was drawn by the clock, and
-- one that floors have pushed ahead of the clock is kept until the clock has
-- caught up. '%.0f' is exact to 2^53; Lua's own conversion rounds at 14 digits.

--#include lib/counter

local text = redis.call('GET', counterKey) or ARGV.clockFloor or '0'
--#include lib/last
if last == 2 ^ 53 then
  return redis.error_reply('ERR the token counter has reached 2^53')
end
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local token = math.max(last + 1, now, tonumber(floor))
local life = counterTermOf(token, now, 0, shortLife) + 0
if not hasFloor or life >= longLife + 0 then
  life = math.floor((token - now) / 1000) + longLife
end
text = string.format('%.0f', token)
redis.call('SET', counterKey, text, 'PX', string.format('%.0f', life))
return text
