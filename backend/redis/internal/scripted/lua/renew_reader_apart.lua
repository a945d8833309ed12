-- Renews a reader in two steps, while a cluster has the keys of its lock on two nodes.
--
-- The set comes first, since other scripts take the placeholder's expiry from it. The token then shows
-- that the reader's group has had the lock all along. After the first step alone, nothing is renewed.

local key = KEYS[1]   -- in the first step the set of the readers, in the second the lock
local owner = ARGV[1] -- the reader's, without the mark
local term = ARGV[2]  -- in milliseconds
local token = ARGV[3] -- only in the second step

local secondStep = token ~= nil

-- Returns  {1} done, {0} the key does not show that the caller reads

--#include lib/holder
--#include lib/readers

local life = term + 0
if secondStep then
  local own = placeholder .. token .. ' '
  if string.sub(bare(redis.call('GET', key) or ''), 1, #own) ~= own then
    return {0}
  end
else
  local group, id = {set = key}, redis.sha1hex(owner)
  if not reads(group, id) then
    return {0}
  end
  admit(group, id, life)
  life = life + 1000 -- as in store
end
if redis.call('PTTL', key) < life then
  redis.call('PEXPIRE', key, decimal(life))
end
return {1}
