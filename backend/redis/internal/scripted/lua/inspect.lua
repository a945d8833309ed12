-- Says who has a lock, and changes nothing. The first argument is not used.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local descriptionKey = KEYS[3]
local parkKey = KEYS[4]     -- the record of a park
local readersKey = KEYS[5]  -- the set of the readers
local queueKey = KEYS[6]    -- optional: the hand-off queue or the ticket queue

local hasQueue = queueKey ~= nil

-- Returns  {0, waiting}                                    the lock is free
--          {-1, waiting, token, milliseconds, description}  it is held: the rest of the term
--                                                           (-1: it never ends)
--          {-2, waiting, token, milliseconds, '', readers}  it was taken from its holder or readers
--          {-3, waiting, token, milliseconds, description}  it is parked
--          {-4, waiting, token, milliseconds, description, readers}  readers hold it
--
-- Waiting is how many wait; -1: not known, as for want of rights.

--#include lib/holder
--#include lib/readers
--#include lib/description
--#include lib/park

-- countFrom returns how many members of a sorted set have a score of at least min, or -1 if the
-- user may not know. ZCOUNT and ZCARD would need rights of their own.
local function countFrom(set, min)
  local from = redis.pcall('ZRANGE', set, min, '+inf', 'BYSCORE', 'LIMIT', 0, 1)
  if not from[1] then
    return from.err and -1 or 0
  end
  return redis.call('ZRANK', set, redis.call('ZRANGE', set, -1, -1)[1]) - redis.call('ZRANK', set, from[1]) + 1
end

local waiting = hasQueue and countFrom(queueKey, '-inf') or -1
local value = redis.call('GET', lockKey)
if not value then
  return {0, waiting}
end
if string.sub(value, 1, #nobody) == nobody then
  local readers = redis.call('PTTL', readersKey) == -2 and 0 or countFrom(readersKey, decimal(ms()))
  return {-2, waiting, string.sub(value, #nobody + 1), redis.call('PTTL', lockKey), '', readers}
end
local group = groupOf(value, readersKey)
if group then
  if waiting == 0 and group.awaited > ms() then
    waiting = -1 -- a writer waits without an entry
  end
  local id, text = string.match(redis.call('GET', descriptionKey) or '', '^(%x+) 0 (.*)$')
  text = id and reads(group, id) and text or ''
  return {-4, waiting, group.token, redis.call('PTTL', lockKey), text, math.max(countFrom(readersKey, decimal(ms())), 1)}
end
local token, text = known(value, counterKey, descriptionKey)
local parked = readPark(parkKey) == redis.sha1hex(value)
return {parked and -3 or -1, waiting, token, redis.call('PTTL', lockKey), text}
