-- Joins the ticket queue of a lock, unless it is the caller's turn.

local lockKey = KEYS[1]
local queueKey = KEYS[2]    -- the ticket queue
local turnKey = KEYS[3]     -- the ticket for which the lock is reserved
local tombstonesKey = KEYS[4]
local counterKey = KEYS[5]
local owner = ARGV[1]       -- of the waiter's attempt, with the mark of lib/holder.lua
local ticket = ARGV[2]      -- its entry in the queue
local turnLife = ARGV[3]    -- how long a turn lasts, in milliseconds
local queueLife = ARGV[4]   -- how long the queue outlives this call, in milliseconds

-- Returns  {1}                          it is the caller's turn, or the lock is its own,
--                                       or this owner was released before
--          {0, milliseconds, position}  another's, or reserved for another: the rest of
--                                       its term (-1: it never ends), and how many
--                                       waiters are before the caller
--          {-4, …}                      the same, for a holder of another library

--#include lib/withdrawn
--#include lib/holder
--#include lib/turn
--#include lib/foreign

local holder = whose(owner)
if holder == owner or redis.call('ZSCORE', tombstonesKey, owner) then
  return {1}
end
local status = 0
local left
if not holder then
  -- No release chose the next one: a term ended, or the lock was deleted by hand.
  local turn = redis.call('GET', turnKey)
  local first = redis.call('ZRANGE', queueKey, 0, 0)[1]
  if not turn and first and before(first, ticket) then
    turn = offer(queueKey, turnKey, turnLife)
  end
  if not turn or not before(turn, ticket) then
    redis.call('ZREM', queueKey, ticket)
    redis.pcall('SET', turnKey, ticket, 'PX', turnLife)
    return {1}
  end
  left = redis.call('PTTL', turnKey)
else
  left = redis.call('PTTL', lockKey)
  status = refusal(holder, left, counterKey)
end

local position = redis.call('ZRANK', queueKey, ticket)
if not position then
  redis.call('ZADD', queueKey, string.match(ticket, '^%d+'), ticket)
  position = redis.call('ZRANK', queueKey, ticket)
end
redis.call('PEXPIRE', queueKey, queueLife)
if holder then
  await(holder, position)
end
return {status, left, position}
