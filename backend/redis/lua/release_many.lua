-- Releases those of n locks that have their owner after the mark, so that nobody waits for them. It leaves
-- no tombstones.
--
-- The keys are n locks, and unless keepCounter is 0, n token counters. After the first argument, each lock
-- has its owner with the mark.

local KEYS, ARGV = KEYS, ARGV

local keepCounter = ARGV[1] -- how long a counter is kept, as in lib/counter.lua

local n = #ARGV - 1
local hasCounters = #KEYS > n

--#include lib/many
--#include lib/counter

local values = optional('MGET', n) or getEach(n)
local answers, own = {{1}}, {}
for i = 1, n do
  local lockKey, owner = KEYS[i], ARGV[i + 1]
  answers[i + 1] = 0
  if values[i] == owner then
    own[#own + 1], answers[i + 1] = lockKey, 1
  end
end
if own[1] then
  call('DEL', unpack(own))
end
for i = 1, hasCounters and n or 0 do
  local counterKey = KEYS[n + i]
  if answers[i + 1] == 1 then
    shortenCounter(counterKey, keepCounter)
  end
end
return answers
