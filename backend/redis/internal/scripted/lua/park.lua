-- Parks the caller's lock.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local descriptionKey = KEYS[3]
local parkKey = KEYS[4]      -- the record of the park
local owner = ARGV[1]        -- with the mark of lib/holder.lua
local length = ARGV[2]       -- of the park, in milliseconds
local token = ARGV[3]        -- 0: none
local description = ARGV[4]  -- the text, as in describe.lua
local counterLife = ARGV[5]  -- how long the counter outlives the lock, in milliseconds

-- Returns  {1} parked, {0} the lock is free, {-1} it is another's

--#include lib/holder
--#include lib/park
--#include lib/counter

local holder = whose(owner)
if holder ~= owner then
  return {holder and -1 or 0}
end
local text = redis.call('GET', counterKey) or '0'
--#include lib/last

local unmarked = bare(holder)
local hash = redis.sha1hex(unmarked)
local parkedBy, _, termEnd = readPark(parkKey)
local left = redis.call('PTTL', parkedBy == hash and parkKey or lockKey)
local now = millis()
local parkEnd = now + length
if parkedBy == hash then
  parkEnd = math.max(parkEnd, now + left)
else
  termEnd = now + left
end
local lockEnd = math.max(parkEnd, termEnd)

local function set(key, value, ends)
  redis.call('SET', key, value, 'PXAT', string.format('%.0f', ends))
end
text = last < tonumber(token) and token or text
set(counterKey, text, lockEnd + counterTermOf(text, now * 1000, 0, counterLife))
-- The description does not outlast the lock, since the owner's next grant has another token. But
-- one that describe.lua has written for this owner keeps its life.
local describedFor = string.sub(redis.call('GET', descriptionKey) or '', 1, #hash) == hash and redis.call('PTTL', descriptionKey) or 0
set(descriptionKey, hash .. ' ' .. token .. ' ' .. description, math.max(lockEnd, now + describedFor))
set(parkKey, string.format('%s %s %.0f', hash, token, termEnd), parkEnd)
-- The lock comes last, so that an error leaves it as it was. It loses the mark.
set(lockKey, unmarked, lockEnd)
return {1}
