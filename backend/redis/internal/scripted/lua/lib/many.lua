-- Shared by the scripts for many locks. Each of them decides the usual cases, and leaves a lock
-- unchanged in any other case: the client then sends the script for one lock. It does that for all
-- locks if the script fails, so what is done before an error has to be safe to repeat.
--
-- They return {usual, answer, answer, …} with one answer for each lock: 0 if it is left to the
-- other script, 1 if the other script would reply with usual, or else that script's reply.

local call = redis.call

-- optional runs a command on the first n keys, and returns nil if the server refuses it. It asks
-- first where it can, since the server logs each command that a user may not run.
local function optional(command, n)
  local firstKey = KEYS[1]
  local asked, allowed = pcall(redis.acl_check_cmd, command, firstKey)
  if asked and not allowed then
    return nil
  end
  local reply = redis.pcall(command, unpack(KEYS, 1, n))
  if type(reply) == 'table' and reply.err then
    return nil
  end
  return reply
end

-- getEach returns the values of the first n keys: false for a missing key, and a table for an error.
local function getEach(n)
  local values = {}
  for i = 1, n do
    values[i] = redis.pcall('GET', KEYS[i])
  end
  return values
end

