-- A counter outlives its lock by whole steps of 30 s, and by an offset that depends on the owner. That
-- ties the counter to one hold, without a further command. See counterTerm in keys.go.

-- offsetOf returns the offset for an owner without the mark, in milliseconds.
local function offsetOf(owner)
  return tonumber(string.sub(redis.sha1hex(owner), 1, 6), 16) % 30000
end

