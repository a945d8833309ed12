-- Tells how long ago a client first met a tenure, and records the tenure if none has.
--
-- KEYS[1]  the tenures, newest first: a line for each, with its name and that time by this server's
--          clock in milliseconds. The loss of a line only begins its quarantine anew. A line before
--          it has the name, "/elections" and their count, unless an earlier release has met the tenure
-- ARGV[1]  unused
-- ARGV[2]  the tenure's name
-- ARGV[3]  the primary's count of elections: see lib/tenure.lua
-- ARGV[4]  milliseconds that the tenure has lasted at least, by its uptime or by another record, or 0
--
-- Returns  {0, milliseconds}

local maxLength = 65536 -- more than 500 tenures; a line that is cut lacks its end, and never matches

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local lines = redis.call('GET', KEYS[1]) or ''

-- newest returns the number in the first line with that name, or nil.
local function newest(name)
  local _, last = string.find(lines, name .. ' ', 1, true)
  return last and string.match(lines, '^(%d+)\n', last + 1)
end

local since, elections = newest(ARGV[2]), newest(ARGV[2] .. '/elections')
local electedAgain = elections and elections ~= ARGV[3] and ARGV[3] ~= '0' -- 0 follows CONFIG RESETSTAT
local begins = not since or electedAgain or since + 0 > now -- or the clock was set back
if begins then
  since = now
end
local knownSince = math.max(now - ARGV[4], 0)
local isOlder = knownSince < since + 0
if isOlder then
  since = knownSince
end
if begins or isOlder or elections ~= ARGV[3] then
  local record = string.format('%s/elections %s\n%s %.0f\n', ARGV[2], ARGV[3], ARGV[2], since + 0)
  redis.call('SET', KEYS[1], string.sub(record .. lines, 1, maxLength))
end
return {0, now - since}
