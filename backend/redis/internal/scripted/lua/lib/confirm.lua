-- Precedes lib/primary.lua for a client with Options.Replicas.
--
-- WAIT covers only the writes of its own connection, and a repeated request may find all its work done.
-- So a success writes the lock again as it is. A grant that is a bare number has always written.
--
-- Expects reply, the script's answer.

local lockKey = KEYS[1]

local value = reply[1] == 1 and redis.call('GET', lockKey)
if value then
  redis.call('SET', lockKey, value, 'XX', 'KEEPTTL')
end

