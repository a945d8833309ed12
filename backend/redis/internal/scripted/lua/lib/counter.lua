-- Shared by the scripts that write a token counter. Tokens and now are in microseconds.
--
-- A counter may expire soon, since the server's clock then takes its place. If that clock has been set
-- back, the guard sets ARGV.clockFloor, which is above all tokens of expired counters: see floor.lua there.

-- counterTermOf returns for how many milliseconds a counter with this token has to be kept, for a lock
-- with that term. That is usual unless the token is ahead of the clock, and at most a day more than the
-- term. It adds only whole steps, as lib/offset.lua requires.
local function counterTermOf(token, now, term, usual)
  local lead, fromFloor = token - now, ARGV.clockFloor and token - ARGV.clockFloor <= 1e6
  if fromFloor and token - ARGV.clockFloor > 0 then
    local raised = string.format('%.0f', token + 0)
    fromFloor = not redis.pcall('SET', ARGV.clockFloorKey, raised .. '!', 'KEEPTTL').err -- a full server refuses it
    ARGV.clockFloor = fromFloor and raised or ARGV.clockFloor
  end
  if lead <= 30e6 then
    return usual
  end
  local extra = math.max(term + 86400000 - usual, 0)
  -- These tokens need their counters only until the clock has caught up: one from the floor, which not
  -- every client and shard knows, and one that a quorum has taken from the clock of another node.
  local fromAnotherNode = not fromFloor and lead <= 300e6 and redis.pcall('PTTL', 'distmutex:1:node\0') == -1
  if fromFloor or fromAnotherNode then
    extra = math.min(extra, lead / 1000)
  end
  return string.format('%.0f', usual + math.ceil(extra / 30000) * 30000)
end

