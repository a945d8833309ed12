-- Notes who one of the readers is, in place of any other. The description is the reader's ID, 0, and a
-- text.

local lockKey = KEYS[1]
local descriptionKey = KEYS[2]
local readersKey = KEYS[3]   -- the set of the readers
local owner = ARGV[1]        -- the reader's, without the mark
local description = ARGV[2]  -- the text
local describedFor = ARGV[3] -- how long the description is kept, in milliseconds

-- Returns  as renew_reader.lua

--#include lib/holder
--#include lib/readers
--#include lib/reading

redis.call('SET', descriptionKey, id .. ' 0 ' .. description, 'PX', describedFor)
return {1}
