-- Tells how long ago a client first met a tenure, and records the tenure if none has.
--
-- KEYS[1]  the tenures, newest first: a line for each, with its name and that time by this server's
--          clock in milliseconds. The loss of a line only begins its quarantine anew
-- ARGV[1]  unused
-- ARGV[2]  the tenure's name
--
-- Returns  {0, milliseconds}

local maxLength = 65536 -- more than a thousand lines; one that is cut lacks its end, and never matches

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local lines = redis.call('GET', KEYS[1]) or ''
local _, last = string.find(lines, ARGV[2] .. ' ', 1, true)
local since = last and string.match(lines, '^(%d+)\n', last + 1)
if not since or since + 0 > now then -- or the clock was set back
  since = now
  redis.call('SET', KEYS[1], string.sub(string.format('%s %.0f\n', ARGV[2], now) .. lines, 1, maxLength))
end
return {0, now - since}
