-- Defines last, the number in text, which is the value of a token counter. Any other text ends the script.

local last = string.find(text, '^%d+$') and text + 0
if not last or last > 2 ^ 53 then
  return redis.error_reply('ERR the token counter of this lock is not an integer up to 2^53')
end
