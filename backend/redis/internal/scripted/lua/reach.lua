-- Finds the first of some channels to which the scripts of a lock may publish. It sends an empty
-- message, which an inbox ignores. The key is the lock, whose slot may limit the channels. The first
-- argument is not used.

local channels = {unpack(ARGV, 2)}

-- Returns  {0, position}  of that channel, from 0; -1 if there is none to use

for i, channel in ipairs(channels) do
  if type(redis.pcall('PUBLISH', channel, '')) == 'number' then
    return {0, i - 1}
  end
  -- If the user may not subscribe there either, other users of the lock may have their inboxes there.
  -- This one could not notify them, so in the queue it would leave the lock idle after each of its turns.
  local asked, allowed = pcall(redis.acl_check_cmd, 'SUBSCRIBE', channel)
  if asked and not allowed then
    break
  end
end
return {0, -1}
