-- Shared by the scripts for operators.
--
-- Expects lockKey and lib/holder.lua.

--#include lib/foreign

-- nobody is before the token in the value of a lock that was taken from its holder.
local nobody = '\0revoked\0'

-- known returns the token of a lock's holder, in decimal, and what the holder says of itself;
-- '0' and nothing if that is not known.
--
-- The description names its owner by a hash, since it outlives the hold. Without one, the
-- holder has the last token of the key, unless it is a client that takes no tokens.
local function known(value, counter, description)
  local last = redis.call('GET', counter) or '0'
  local hash, token, text = string.match(redis.call('GET', description) or '', '^(%x+) (%d+) (.*)$')
  if hash == redis.sha1hex(bare(value)) then
    return token, text
  end
  local counterIsOfEarlierHolder = last == token
  if counterIsOfEarlierHolder or not isOurs(value, redis.call('PTTL', lockKey), counter) then
    return '0', ''
  end
  return last, ''
end

