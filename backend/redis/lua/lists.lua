-- Records which lists of nodes are in use on a node of a quorum. The first argument is not used. From
-- the third on, they are pairs of a list's name and its life in milliseconds.

local listsKey = KEYS[1]
local oldest = ARGV[2] -- the list that comes first if it is not on record; may be empty

-- Returns  {0, names}  of the lists in use, oldest first, separated by spaces
--
-- The first line of the record is the time at which it was written. Each further line has a name, and
-- the rest of its life at that time. So a clock that is set back lengthens no life.

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local names, lives, longest = {}, {}, 0

local function keep(name, life, isOldest)
  if life > 0 then
    if not lives[name] then
      table.insert(names, isOldest and 1 or #names + 1, name)
    end
    lives[name] = math.max(lives[name] or 0, life)
    longest = math.max(longest, life)
  end
end

local stored = redis.call('GET', listsKey) or ''
local elapsed = math.max(now - (string.match(stored, '^%d+') or now), 0)
for name, life in string.gmatch(stored, '\n(%S+) (%d+)') do
  keep(name, life - elapsed)
end
for i = 3, #ARGV, 2 do
  keep(ARGV[i], tonumber(ARGV[i + 1]), ARGV[i] == oldest)
end

if longest > 0 then
  local lines = {string.format('%.0f', now)}
  for i, name in ipairs(names) do
    lines[i + 1] = string.format('%s %.0f', name, lives[name])
  end
  longest = string.format('%.0f', longest)
  redis.call('PEXPIRE', listsKey, longest) -- after which a server that is out of memory allows SET
  redis.call('SET', listsKey, table.concat(lines, '\n'), 'PX', longest)
end
return {0, table.concat(names, ' ')}
