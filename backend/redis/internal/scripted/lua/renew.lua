-- Starts the term of a held lease anew and asserts its token.

local lockKey = KEYS[1]
local counterKey = KEYS[2]  -- left out while a cluster has it on another node
local parkKey = KEYS[3]     -- optional: the record of a park
local owner = ARGV[1]       -- with the mark of lib/holder.lua
local term = ARGV[2]        -- in milliseconds
local token = ARGV[3]       -- 0: none
local counterTerm = ARGV[4] -- how long the counter outlives this call, in milliseconds

local counterIsApart = counterKey == nil
local seesPark = parkKey ~= nil

-- Returns  {1} renewed, {0} the lock is gone, {-1} it is another's,
--          {2} it may be parked, and nothing has changed: send parkKey too
--
-- A lock that is gone is never created again: another owner may have held it meanwhile.

--#include lib/holder
--#include lib/park
--#include lib/counter

local holder = whose(owner)
if holder ~= owner then
  return {holder and -1 or 0}
end
-- A parked lock outlasts its term, and has lost its mark.
local mayBeParked = not seesPark and redis.call('PTTL', lockKey) >= term + 0 and redis.call('GET', lockKey) ~= holder
if mayBeParked then
  return {2}
end
if counterIsApart then
  extend(nil, term)
  return {1}
end
--#include lib/assert
extend(parkKey, term, counterTerm)
return {1}
