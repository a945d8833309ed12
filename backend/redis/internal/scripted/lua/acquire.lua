-- One attempt to hold a key.

local KEYS, ARGV = KEYS, ARGV

local lockKey = KEYS[1]       -- a string with the owner; it excludes any Redlock client
local counterKey = KEYS[2]    -- the last token owned, in decimal
local tombstonesKey = KEYS[3] -- a sorted set of owners that were released already
local parkKey = KEYS[4]       -- the record of a park
local queueKey = KEYS[5]      -- optional: the ticket queue
local turnKey = KEYS[6]       -- with a queue: the ticket for which the lock is reserved
local owner = ARGV[1]         -- with the mark of lib/holder.lua
local term = ARGV[2]          -- in milliseconds
local proposal = ARGV[3]      -- the client's clock at the start of the attempt, in microseconds
local floor = ARGV[4]         -- the least token that the caller insists on; 0: none
local clockReach = ARGV[5]    -- how far from this server's clock the proposal may lie, in microseconds
local counterTerm = ARGV[6]   -- how long the counter outlives this call, in milliseconds
local ticket = ARGV[7]        -- with a queue: the caller's ticket; empty: it has none

local hasQueue = queueKey ~= nil

-- Returns  time                           granted, with the proposal for the token, as it is
--                                         most of the time. A table would cost the server
--                                         as much as two more commands
--          {1, token, time, first}        granted, or this owner's already: the grant
--                                         comprises the tokens from the first on
--          {0, last, milliseconds, time}  another's, or reserved for another: the last
--                                         token of the key, and the rest of the term
--                                         (-1: it never ends)
--          {-3, last, milliseconds, time} the same, while readers hold it
--          {-1, last, time}               refused: this owner was released before
--
-- The time is this server's, in microseconds. Tokens go out by '%.0f', which is exact
-- to 2^53; Lua's own text of a number rounds at 14 digits. After an error the lock is as
-- it was before.

--#include lib/withdrawn

-- Each lock runs this script, so it reads each number once, by arithmetic (tonumber parses
-- twice). Every call makes its functions anew, so the script does without lib/holder.lua, and
-- includes the other files only in the branches that need them.

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

local holder = redis.call('GET', lockKey)
if holder and '\0unawaited\0' .. holder == owner then -- a waiter took the mark off
  holder = owner
end
local text = redis.call('GET', counterKey) or ARGV.clockFloor or '0'
--#include lib/last
if holder and holder ~= owner then
  return {string.find(holder, '\0readers\0', 1, true) and -3 or 0, text, redis.call('PTTL', lockKey), now}
end
if redis.call('ZSCORE', tombstonesKey, owner) then
  return {-1, text, now}
end
local isRepair = floor ~= '0' and ticket == '' -- the caller holds the lock on other nodes of its quorum already
if hasQueue and not holder and not isRepair then
  local turn = redis.call('GET', turnKey)
  -- If no turn is set, as after the release of a holder that never waited, the first of
  -- the queue is next.
  local next = turn or ticket ~= '' and redis.pcall('ZRANGE', queueKey, 0, 0)[1]
  if next then
    --#include lib/turn
    if before(next, ticket) then
      return {0, text, math.max(redis.call('PTTL', turnKey), 0), now}
    end
  end
  if turn then
    redis.call('DEL', turnKey)
  end
  if ticket ~= '' then
    redis.pcall('ZREM', queueKey, ticket) -- which a user may be forbidden
  end
end

local clock, reach = proposal + 0, clockReach + 0
local proposed = not holder and floor == '0' and last < clock and now - reach <= clock and clock <= now + reach
local token, first = proposal
if not proposed then -- the usual case formats no number, which costs as much as a command
  token = math.max(last, tonumber(floor))
  local counterIsGone = last == 0
  if not holder or counterIsGone then
    if last == 2 ^ 53 then
      return redis.error_reply('ERR the token counter of this lock has reached 2^53')
    end
    -- The clock is a hint for a new grant only: a repeated call has the token of
    -- the first one. It is held near this server's clock, so that a client whose
    -- clock is wrong can't push tokens ahead of everybody else's.
    local hint = math.min(math.max(clock, now - reach), now + reach)
    token = math.max(last + 1, hint, token)
  end
  -- What lies between was never granted here, unless the counter was lost.
  first = string.format('%.0f', last > 0 and math.min(last + 1, token) or token)
  token = string.format('%.0f', token)
  --#include lib/counter
  counterTerm = counterTermOf(token, now, term, counterTerm)
end
redis.call('SET', counterKey, token, 'PX', counterTerm)

if not holder then
  redis.call('SET', lockKey, owner, 'PX', term)
else
  --#include lib/park
  extend(parkKey, term, counterTerm)
end
if proposed then
  return now
end
return {1, token, now, first}
