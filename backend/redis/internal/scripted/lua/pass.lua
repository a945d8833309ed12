-- Releases a lease, and passes the lock to the first waiter of the hand-off queue.

local KEYS, ARGV = KEYS, ARGV

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local tombstonesKey = KEYS[3]
local handoffKey = KEYS[4]    -- the hand-off queue
local owner = ARGV[1]         -- with the mark of lib/holder.lua
local tombstoneLife = ARGV[2] -- how long a tombstone is kept, in milliseconds; 0: none is needed
local wakeChannel = ARGV[3]   -- of the waiters that are not in the queue
local entry = ARGV[4]         -- the owner's own entry in the queue; empty: none
local claimTerm = ARGV[5]     -- how long a waiter has to claim a lock that is passed on, in milliseconds
local counterLife = ARGV[6]   -- how long the counter outlives the lock, in milliseconds
local queueLife = ARGV[7]     -- how long the queue outlives this call, if an entry is put back

-- Returns  {1} released, {0} the lock is free, {-1} it is another's, {-3} readers hold it

--#include lib/holder

-- A lock without waiters is deleted. That comes before the other includes, since every call makes its functions anew.
local holder, awaited = whose(owner)
local head -- the first entry, removed from the queue; empty if nobody is queued
if holder == owner and entry == '' then
  head = redis.call('ZPOPMIN', handoffKey)
  if not head[1] and tombstoneLife == '0' then
    redis.call('DEL', lockKey)
    if awaited then
      redis.pcall('PUBLISH', wakeChannel, '') -- only a hint, which the user may not be allowed to send
    end
    return {1}
  end
end

--#include lib/handoff

if entry ~= '' then
  redis.call('ZREM', handoffKey, entry)
end
if holder == owner and not pass(tonumber(claimTerm), counterLife, queueLife, head) then
  redis.call('DEL', lockKey)
  redis.pcall('PUBLISH', wakeChannel, '') -- only a hint, which the user may not be allowed to send
end
--#include lib/released
