-- Ends a script whose first key is its lock.
--
-- After a failover, a connection may still lead to the old primary, which is now a replica and may
-- lag. It refuses only scripts that write. So before an answer of 0 or below, such as "the lock is
-- gone", a write that changes nothing shows whether this server is a primary. The reply for many
-- locks, which begins with a table, needs that too, unless its first lock was granted.
--
-- Expects reply, the script's answer.

local isForMany = type(reply[1]) == 'table'
local mayNotHaveWritten = isForMany and reply[2] ~= 1 or type(reply[1]) == 'number' and reply[1] <= 0
if mayNotHaveWritten then
  local lockKey = KEYS[1]
  local write = {'SET', lockKey, '', 'NX', 'PX', 1}
  if redis.pcall('PTTL', lockKey) == -2 then
    write = {'DEL', lockKey}
  end
  local result = redis.pcall(unpack(write))
  local failure = type(result) == 'table' and result.err or ''
  local isReplica = string.find(failure, 'READONLY', 1, true)
  if string.find(failure, 'MISCONF', 1, true) then -- Valkey reports a failed save before its role
    isReplica = string.find(tostring(redis.pcall('INFO', 'replication')), 'role:slave', 1, true)
  end
  if isReplica then
    return redis.error_reply('READONLY this server is a replica')
  end
end
return reply
