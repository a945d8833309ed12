-- Acquires a lock, or joins its hand-off queue. It is appended to lib/holder.lua, lib/park.lua,
-- lib/handoff.lua and lib/foreign.lua.
--
-- KEYS     as in lib/handoff.lua
-- KEYS[5]  the record of a park
-- ARGV[1]  the owner
-- ARGV[2]  the term in milliseconds
-- ARGV[3]  the floor that the caller insists on: a token, 0 for none
-- ARGV[4]  how long the counter outlives this call, in milliseconds
-- ARGV[5]  the caller's entry, as lib/handoff.lua has it; empty: a grant could not reach it, and
--          it does not join
-- ARGV[6]  when it joined, in microseconds of this server's clock; 0: now
-- ARGV[7]  the longest term of a lock that is passed on, in milliseconds
-- ARGV[8]  how long the queue outlives this call, in milliseconds
--
-- Returns  {1, token, time}                      granted, or this owner's already
--          {0, milliseconds, position, came, time}  another's: the rest of the term
--                                                (-1: it never ends), how many waiters
--                                                are before the caller (-1: it is not in
--                                                the queue), when it joined
--          {-4, …}                               the same, for a holder of another library
--          {-1}                                  this owner was released before

readClock()
if redis.call('ZSCORE', KEYS[3], ARGV[1]) then
  return {-1}
end
local holder = whose()
if not holder then
  -- No release passed it on: a term ended, or the lock was deleted by hand. It goes to
  -- the first waiter.
  local head = redis.call('ZRANGE', KEYS[4], 0, 0)[1]
  if head and head ~= ARGV[5] then
    if pass(tonumber(ARGV[7]), ARGV[4], ARGV[8]) then
      holder = whose()
    else
      redis.call('DEL', KEYS[1])
    end
  end
end

if not holder then
  local token, failure = grant(bare(ARGV[1]), ARGV[2], tonumber(ARGV[3]), ARGV[4])
  if not token then
    return failure
  end
  redis.call('ZREM', KEYS[4], ARGV[5])
  return {1, token, stamp}
end

if holder == ARGV[1] then
  -- The message of the grant was lost, or has not arrived yet.
  local text = redis.call('GET', KEYS[2]) or '0'
  local last = string.find(text, '^%d+$') and tonumber(text)
  if not last or last > 2 ^ 53 then
    return redis.error_reply('ERR the token counter of this lock is not an integer up to 2^53')
  end
  local floor = tonumber(ARGV[3])
  if last == 0 then -- the counter was lost
    floor = math.max(floor, now)
  end
  if last < floor then
    text = string.format('%.0f', floor)
    redis.call('SET', KEYS[2], text, 'PX', ARGV[4])
  end
  redis.call('ZREM', KEYS[4], ARGV[5])
  extend(KEYS[5], ARGV[2], ARGV[4])
  return {1, text, stamp}
end

local left = redis.call('PTTL', KEYS[1])
local mayBePassed = left >= 0 and left <= tonumber(ARGV[7])
local status = refusal(holder, left, KEYS[2], ARGV[4] - ARGV[2], mayBePassed)
local came = ARGV[6]
if came == '0' or tonumber(came) > now then -- this server's clock was set back
  came = stamp
end
if ARGV[5] == '' then -- an entry from before stays, for when it can be notified again
  if string.find(holder, '\0readers\0', 1, true) then
    await(holder, 0) -- which stops new readers
  end
  return {status, left, -1, came, stamp}
end
redis.call('ZADD', KEYS[4], came, ARGV[5])
redis.call('PEXPIRE', KEYS[4], ARGV[8])
local position = redis.call('ZRANK', KEYS[4], ARGV[5])
await(holder, position)
return {status, left, position, came, stamp}
