-- Begins a guarded script. It takes the guard's keys and two arguments from the end of KEYS and ARGV.
--
-- The rules begin with the number of the guard's keys, and go on with these words:
--
--   declared   the guard's keys are in KEYS; otherwise they precede the two arguments
--   node       the server is a node of a quorum, whose check is short
--   strict     the option Quarantine: no cached check, no ledger, and no server that lacks INFO
--   recheck    no earlier check may stand for this one
--   elections  the count of REPLICAOF commands has to be the record's
--   replicas   the primary must not be cut off from its replicas
--   any=N      any settled record will do that knows a TTL of N milliseconds

local KEYS, ARGV, find = KEYS, ARGV, string.find
local count = #ARGV
local accepted, rules = ARGV[count - 1], ARGV[count] -- accepted is the stamp of the record that the client has judged
ARGV[count - 1], ARGV[count] = nil, nil
local names = find(rules, 'declared', 1, true) and KEYS or ARGV
count = #names - (string.byte(rules) - 48)
local recordKey, floorKey = names[count + 1], names[count + 2]
local checkedKey = names[count + 3] -- exists while a check of that record stands; nil if the rules are strict
local ledgerKey = names[count + 4]  -- nil unless the client keeps a ledger where the record asks for one
for i = #names, count + 1, -1 do
  names[i] = nil
end
local record -- as the whole check has read it

