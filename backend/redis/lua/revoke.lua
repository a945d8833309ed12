-- Takes a lock from its holder: it is nobody's for the rest of its term. It is appended to
-- lib/holder.lua, lib/tombstone.lua, lib/readers.lua, lib/description.lua and lib/park.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the token counter
-- KEYS[3]  the holder's description
-- KEYS[4]  the tombstones
-- KEYS[5]  the record of a park
-- KEYS[6]  the set of the readers
-- ARGV[1]  unused
-- ARGV[2]  how long a counter outlives the term of its lock, in milliseconds
-- ARGV[3]  the token of the hold
-- ARGV[4]  how long the tombstone is kept, in milliseconds
--
-- Returns  {-1, milliseconds}  done, now or before: the rest of the term; -1: the lock has
--                              no expiry, and is left as it is
--          {0}                 that hold does not have the lock
--
-- The value is replaced and not deleted, so nobody else gets the lock while its holder
-- relies on it. Any renewal finds another owner, those of released clients too. The
-- tombstone refuses an acquire of the old owner, by which a quorum gives the lock back to a
-- node that has lost it. A park ends, and only the holder's own term remains.

local value = redis.call('GET', KEYS[1])
if not value then
  return {0}
end
local left = redis.call('PTTL', KEYS[1])
if left < 0 then
  return {-1, left}
end
local group = groupOf(value, KEYS[6])
if group then
  if group.token ~= ARGV[3] then
    return {0}
  end
  redis.call('SET', KEYS[1], nobody .. ARGV[3], 'KEEPTTL')
  for _, id in ipairs(redis.call('ZRANGE', group.set, 0, -1)) do -- the set stays, for inspect.lua
    addTombstone(KEYS[4], id, ARGV[4])
  end
  return {-1, left}
end
local hash, token, ends = readPark(KEYS[5])
local parked = token == ARGV[3] -- which decides if an earlier release has revoked it already
if value ~= nobody .. ARGV[3] then
  parked = hash == redis.sha1hex(value)
  if known(value, KEYS[2], KEYS[3], tonumber(ARGV[2])) ~= ARGV[3] then
    return {0}
  end
  redis.call('SET', KEYS[1], nobody .. ARGV[3], 'KEEPTTL')
  addTombstone(KEYS[4], mark .. bare(value), ARGV[4])
end
if parked then
  left = math.max(math.min(left, ends - millis()), 0)
  redis.call('PEXPIRE', KEYS[1], string.format('%.0f', left)) -- which deletes it if nothing is left
  redis.call('DEL', KEYS[5])
end
return {-1, left}
