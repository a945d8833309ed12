-- allListenersQueue returns whether each subscriber of a lock's channel is known to use the ticket queue.
-- The server counts connections. Waiters in the queue also subscribe to the channel "inside", and other
-- waiters on such a connection to "outside". It asks for the right to count first, since the server logs
-- each command that a user may not run.
local function allListenersQueue(channel)
  local asked, allowed = pcall(redis.acl_check_cmd, 'PUBSUB', 'NUMSUB', channel)
  if not (asked and allowed) then
    return false
  end
  local counts = redis.pcall('PUBSUB', 'NUMSUB', channel, channel .. '\0inside', channel .. '\0outside')
  local all, inside, outside = counts[2], counts[4], counts[6]
  return outside == 0 and all <= inside
end
