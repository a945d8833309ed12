-- Precedes lib/primary.lua for a client with Options.Replicas.
--
-- WAIT covers only the writes of its own connection, and a repeated request may find all its work done.
-- So a success writes the lock again as it is. A grant that is a bare number has always written.
local value = reply[1] == 1 and redis.call('GET', KEYS[1])
if value then
  redis.call('SET', KEYS[1], value, 'XX', 'KEEPTTL')
end

