-- notify sends a message to a waiter's inbox, and returns how many are subscribed there. A queue tells
-- the living from the dead by that number. If the server refuses the message, the second result is its
-- error, and the number comes from PUBSUB. It is nil if the server refuses that too.
local function notify(inbox, message)
  local heard = redis.pcall('PUBLISH', inbox, message)
  if type(heard) == 'number' then
    return heard, false
  end
  return redis.pcall('PUBSUB', 'NUMSUB', inbox)[2], heard.err
end
