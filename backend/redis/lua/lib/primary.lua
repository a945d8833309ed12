-- Ends a script whose answer is in the variable reply, and whose lock is KEYS[1].
--
-- After a failover, a connection may still lead to the old primary, which is now a replica and may
-- lag. It refuses only scripts that write. So before an answer of 0 or below, such as "the lock is
-- gone", a write that changes nothing shows whether this server is a primary.
if reply[1] and reply[1] <= 0 then
  local write = {'SET', KEYS[1], '', 'NX', 'PX', 1}
  if redis.pcall('PTTL', KEYS[1]) == -2 then
    write = {'DEL', KEYS[1]}
  end
  local result = redis.pcall(unpack(write))
  if type(result) == 'table' and string.find(result.err or '', 'READONLY', 1, true) then
    redis.call(unpack(write)) -- fails in the words that clients know
  end
end
return reply
