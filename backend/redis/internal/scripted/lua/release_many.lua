-- Releases those of n locks that have their owner after the mark, so that nobody waits for them. It leaves
-- no tombstones.
--
-- The keys are n locks, and the arguments are their owners with the mark.

local KEYS, ARGV = KEYS, ARGV

local n = #ARGV

--#include lib/many

local values = optional('MGET', n) or getEach(n)
local answers, own = {{1}}, {}
for i = 1, n do
  local lockKey, owner = KEYS[i], ARGV[i]
  answers[i + 1] = 0
  if values[i] == owner then
    own[#own + 1], answers[i + 1] = lockKey, 1
  end
end
if own[1] then
  call('DEL', unpack(own))
end
return answers
