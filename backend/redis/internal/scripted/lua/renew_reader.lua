-- Starts the term of one reader anew, and asserts its token.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local readersKey = KEYS[3]  -- the set of the readers
local owner = ARGV[1]       -- the reader's, without the mark
local term = ARGV[2]        -- in milliseconds
local token = ARGV[3]       -- 0: none
local counterLife = ARGV[4] -- how long the counter outlives the lock, in milliseconds

-- Returns  {1} renewed, {0} the lock is gone, {-1} it is held without this reader

--#include lib/holder
--#include lib/counter
--#include lib/readers
--#include lib/reading

prune(group) -- first, so that a server without memory renews
admit(group, id, term)
store(group, counterLife, token)
return {1}
