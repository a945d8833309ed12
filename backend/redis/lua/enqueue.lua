-- Joins the ticket queue of a lock, unless it is the caller's turn. It is appended to
-- lib/holder.lua, lib/turn.lua and lib/foreign.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the queue
-- KEYS[3]  the turn: the ticket for which the lock is reserved
-- KEYS[4]  the tombstones
-- KEYS[5]  the token counter
-- ARGV[1]  the owner of the waiter's attempt
-- ARGV[2]  its entry in the queue
-- ARGV[3]  how long a turn lasts, in milliseconds
-- ARGV[4]  how long the queue outlives this call, in milliseconds
-- ARGV[5]  how long a counter outlives the term of its lock, in milliseconds
--
-- Returns  {1}                          it is the caller's turn, or the lock is its own,
--                                       or this owner was released before
--          {0, milliseconds, position}  another's, or reserved for another: the rest of
--                                       its term (-1: it never ends), and how many
--                                       waiters are before the caller
--          {-4, …}                      the same, for a holder of another library

local holder = whose()
if holder == ARGV[1] or redis.call('ZSCORE', KEYS[4], ARGV[1]) then
  return {1}
end
local status = 0
local left
if not holder then
  -- No release chose the next one: a term ended, or the lock was deleted by hand.
  local turn = redis.call('GET', KEYS[3])
  local first = redis.call('ZRANGE', KEYS[2], 0, 0)[1]
  if not turn and first and before(first, ARGV[2]) then
    turn = offer(KEYS[2], KEYS[3], ARGV[3])
  end
  if not turn or not before(turn, ARGV[2]) then
    redis.call('ZREM', KEYS[2], ARGV[2])
    redis.pcall('SET', KEYS[3], ARGV[2], 'PX', ARGV[3])
    return {1}
  end
  left = redis.call('PTTL', KEYS[3])
else
  left = redis.call('PTTL', KEYS[1])
  status = refusal(holder, left, KEYS[5], ARGV[5])
end

local position = redis.call('ZRANK', KEYS[2], ARGV[2])
if not position then
  redis.call('ZADD', KEYS[2], string.match(ARGV[2], '^%d+'), ARGV[2])
  position = redis.call('ZRANK', KEYS[2], ARGV[2])
end
redis.call('PEXPIRE', KEYS[2], ARGV[4])
if holder then
  await(holder, position)
end
return {status, left, position}
