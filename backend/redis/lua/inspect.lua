-- Says who has a lock. It is appended to lib/holder.lua, lib/readers.lua, lib/description.lua and
-- lib/park.lua, and changes nothing.
--
-- KEYS[1]  the lock
-- KEYS[2]  the token counter
-- KEYS[3]  the holder's description
-- KEYS[4]  the record of a park
-- KEYS[5]  the set of the readers
-- KEYS[6]  the queue of the waiters, if there is one
-- ARGV[1]  unused
-- ARGV[2]  how long a counter outlives the term of its lock, in milliseconds
--
-- Returns  {0, waiting}                                    the lock is free
--          {-1, waiting, token, milliseconds, description}  it is held: the rest of the term
--                                                           (-1: it never ends)
--          {-2, waiting, token, milliseconds, '', readers}  it was taken from its holder or readers
--          {-3, waiting, token, milliseconds, description}  it is parked
--          {-4, waiting, token, milliseconds, description, readers}  readers hold it
--
-- Waiting is how many wait; -1: not known, as for want of rights.

-- countFrom returns how many members of a sorted set have a score of at least min, or -1 if the
-- user may not know. ZCOUNT and ZCARD would need rights of their own.
local function countFrom(set, min)
  local from = redis.pcall('ZRANGE', set, min, '+inf', 'BYSCORE', 'LIMIT', 0, 1)
  if not from[1] then
    return from.err and -1 or 0
  end
  return redis.call('ZRANK', set, redis.call('ZRANGE', set, -1, -1)[1]) - redis.call('ZRANK', set, from[1]) + 1
end

local waiting = KEYS[6] and countFrom(KEYS[6], '-inf') or -1
local value = redis.call('GET', KEYS[1])
if not value then
  return {0, waiting}
end
if string.sub(value, 1, #nobody) == nobody then
  local readers = redis.call('PTTL', KEYS[5]) == -2 and 0 or countFrom(KEYS[5], decimal(ms()))
  return {-2, waiting, string.sub(value, #nobody + 1), redis.call('PTTL', KEYS[1]), '', readers}
end
local group = groupOf(value, KEYS[5])
if group then
  if waiting == 0 and group.awaited > ms() then
    waiting = -1 -- a writer waits without an entry
  end
  local id, text = string.match(redis.call('GET', KEYS[3]) or '', '^(%x+) 0 (.*)$')
  text = id and reads(group, id) and text or ''
  return {-4, waiting, group.token, redis.call('PTTL', KEYS[1]), text, math.max(countFrom(KEYS[5], decimal(ms())), 1)}
end
local token, text = known(value, KEYS[2], KEYS[3], tonumber(ARGV[2]))
local parked = readPark(KEYS[4]) == redis.sha1hex(value)
return {parked and -3 or -1, waiting, token, redis.call('PTTL', KEYS[1]), text}
