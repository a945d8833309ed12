-- Writes the marker of a database, if it is still as it was seen.

local markerKey = KEYS[1]
local seenMarker = ARGV[1] -- empty: there was none
local newMarker = ARGV[2]

local onlyIfEmpty = ARGV[3] == '1' -- write only into a database without any key

-- Returns  {1} written, {0} it is another by now, {-1} the database has keys
--
-- It never expires: what it says holds until the data is lost.

if (redis.call('GET', markerKey) or '') ~= seenMarker then
  return {0}
end
if onlyIfEmpty and redis.call('DBSIZE') > 0 then
  return {-1}
end
redis.call('SET', markerKey, newMarker)
return {1}
