-- Releases a lease, removes its owner from the ticket queue, and notifies the next waiter.

local lockKey = KEYS[1]
local tombstonesKey = KEYS[2]
local queueKey = KEYS[3]      -- the ticket queue
local turnKey = KEYS[4]       -- the ticket for which the lock is reserved
local owner = ARGV[1]         -- with the mark of lib/holder.lua
local tombstoneLife = ARGV[2] -- how long a tombstone is kept, in milliseconds; 0: none is needed
local wakeChannel = ARGV[3]   -- on which all waiters listen, in the queue or not
local ticket = ARGV[4]        -- the owner's entry in the queue; empty: it has not waited
local turnLife = ARGV[5]      -- how long a turn lasts, in milliseconds
local announceUpTo = ARGV[6]  -- a turn is announced if at most so many stay in the queue; -1: never

local countable = ARGV[7] == '1' -- optional: this server has all subscribers of wakeChannel

-- Returns  {1} released, {0} the lock is free, {-1} it is another's, {-3} readers hold it

--#include lib/holder
--#include lib/turn

local led = false
if ticket ~= '' then
  led = redis.call('ZRANGE', queueKey, 0, 0)[1] == ticket
  redis.call('ZREM', queueKey, ticket)
end
local holder, awaited = whose(owner)
local free = holder == owner
if free then
  redis.call('DEL', lockKey)
elseif not holder and redis.call('GET', turnKey) == ticket then
  redis.call('DEL', turnKey)
  free = true
end

if free then
  local turn, untold = offer(queueKey, turnKey, turnLife)
  local message -- for the lock's channel, on which the first in the queue listens too
  local othersMayWait = not turn and (awaited or ticket ~= '')
  local mayAnnounce = turn and announceUpTo ~= '-1'
  if untold or othersMayWait then
    message = ''
  elseif mayAnnounce and not redis.pcall('ZRANGE', queueKey, announceUpTo, announceUpTo)[1] then
    --#include lib/listeners
    if not (countable and allListenersQueue(wakeChannel)) then
      message = 'reserved'
    end
  end
  if message then
    redis.pcall('PUBLISH', wakeChannel, message) -- only a hint, which the user may not be allowed to send
  end
elseif led then
  local first = redis.call('ZRANGE', queueKey, 0, 0)[1]
  if first then
    tell(first, '?')
  end
end
--#include lib/released
