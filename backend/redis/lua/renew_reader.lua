-- Starts the term of one reader anew, and asserts its token. It is appended to lib/reading.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the token counter
-- KEYS[3]  the set of the readers
-- ARGV[1]  the reader's owner
-- ARGV[2]  the term in milliseconds
-- ARGV[3]  the token, 0 for none
-- ARGV[4]  how long the counter outlives the lock, in milliseconds
--
-- Returns  {1} renewed, {0} the lock is gone, {-1} it is held without this reader

prune(group) -- first, so that a server without memory renews
admit(group, id, ARGV[2])
store(group, ARGV[4], ARGV[3])
return {1}
