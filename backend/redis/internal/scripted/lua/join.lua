-- Acquires a lock, or joins its hand-off queue.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local tombstonesKey = KEYS[3]
local handoffKey = KEYS[4]  -- the hand-off queue
local parkKey = KEYS[5]     -- the record of a park
local owner = ARGV[1]       -- with the mark of lib/holder.lua
local term = ARGV[2]        -- in milliseconds
local floor = ARGV[3]       -- the least token that the caller insists on; 0: none
local counterTerm = ARGV[4] -- how long the counter outlives this call, in milliseconds
local entry = ARGV[5]       -- the caller's, as in lib/handoff.lua; empty: no grant could reach it, so it does not join
local joinedAt = ARGV[6]    -- in microseconds of this server's clock; 0: now
local claimTerm = ARGV[7]   -- how long a waiter has to claim a lock that is passed on, in milliseconds
local queueLife = ARGV[8]   -- how long the queue outlives this call, in milliseconds

-- Returns  {1, token, time}                      granted, or this owner's already
--          {0, milliseconds, position, came, time}  another's: the rest of the term
--                                                (-1: it never ends), how many waiters
--                                                are before the caller (-1: it is not in
--                                                the queue), when it joined
--          {-4, …}                               the same, for a holder of another library
--          {-1}                                  this owner was released before

--#include lib/withdrawn
--#include lib/holder
--#include lib/park
--#include lib/handoff
--#include lib/foreign

readClock()
if redis.call('ZSCORE', tombstonesKey, owner) then
  return {-1}
end
local holder = whose(owner)
if not holder then
  -- No release passed it on: a term ended, or the lock was deleted by hand. It goes to
  -- the first waiter.
  local head = redis.call('ZRANGE', handoffKey, 0, 0)[1]
  if head and head ~= entry then
    local counterLife = counterTerm - term - offsetOf(bare(owner))
    if pass(tonumber(claimTerm), counterLife, queueLife) then
      holder = whose(owner)
    else
      redis.call('DEL', lockKey)
    end
  end
end

if not holder then
  local token, failure = grant(bare(owner), term, tonumber(floor), counterTerm)
  if not token then
    return failure
  end
  redis.call('ZREM', handoffKey, entry)
  return {1, token, stamp}
end

if holder == owner then
  -- The lock was passed to the caller, which now claims it for its whole term.
  local token = floor
  if redis.call('PTTL', counterKey) == -2 then -- the counter was lost
    token = math.max(floor + 0, now, (ARGV.clockFloor or 0) + 0)
  end
  --#include lib/assert
  redis.call('ZREM', handoffKey, entry)
  extend(parkKey, term, counterTerm)
  return {1, text, stamp}
end

local left = redis.call('PTTL', lockKey)
local status = refusal(holder, left, counterKey)
local came = joinedAt
local clockWasSetBack = tonumber(came) > now
if came == '0' or clockWasSetBack then
  came = stamp
end
if entry == '' then -- an entry from before stays, for when it can be notified again
  if string.find(holder, '\0readers\0', 1, true) then
    await(holder, 0) -- which stops new readers
  end
  return {status, left, -1, came, stamp}
end
redis.call('ZADD', handoffKey, came, entry)
redis.call('PEXPIRE', handoffKey, queueLife)
local position = redis.call('ZRANK', handoffKey, entry)
await(holder, position)
return {status, left, position, came, stamp}
