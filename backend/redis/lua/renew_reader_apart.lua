-- Renews a reader in two steps, while a cluster has the keys of its lock on two nodes. It is appended
-- to lib/readers.lua.
--
-- The set comes first, since other scripts take the placeholder's expiry from it. The token then shows
-- that the reader's group has had the lock all along. After the first step alone, nothing is renewed.
--
-- KEYS[1]  in the first step the set of the readers, in the second the lock
-- ARGV[1]  the reader's owner
-- ARGV[2]  the term in milliseconds
-- ARGV[3]  in the second step, the reader's token
--
-- Returns  {1} done, {0} the key does not show that the caller reads

local life = ARGV[2] + 0
if ARGV[3] then
  local own = placeholder .. ARGV[3] .. ' '
  if string.sub(bare(redis.call('GET', KEYS[1]) or ''), 1, #own) ~= own then
    return {0}
  end
else
  local group, id = {set = KEYS[1]}, redis.sha1hex(ARGV[1])
  if not reads(group, id) then
    return {0}
  end
  admit(group, id, life)
  life = life + 1000 -- as in store
end
if redis.call('PTTL', KEYS[1]) < life then
  redis.call('PEXPIRE', KEYS[1], decimal(life))
end
return {1}
