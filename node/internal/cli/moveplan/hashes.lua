-- How client libraries choose a server. Each function of the result takes a key, and returns the number of its source
-- and a 32-bit affinity, from which kai move check infers whether the plan omits a server.
-- luacheck: read globals plan
local mask = 0xffffffff

local function rotate(x, bits)
  x = x & mask
  return (x << bits | x >> (32 - bits)) & mask
end

local function murmur3(text)
  local hash, padded = 0, text .. "\0\0\0"
  for i = 1, #text, 4 do
    hash = hash ~ (rotate(string.unpack("<I4", padded, i) * 0xcc9e2d51, 15) * 0x1b873593)
    if i + 3 <= #text then hash = rotate(hash, 13) * 5 + 0xe6546b64 end
  end
  hash = (hash ~ #text) & mask
  hash = ((hash ~ hash >> 16) * 0x85ebca6b) & mask
  hash = ((hash ~ hash >> 13) * 0xc2b2ae35) & mask
  return hash ~ hash >> 16
end

local function one_at_a_time(text)
  local hash = 0
  for i = 1, #text do
    hash = ((hash + string.unpack("b", text, i)) * 1025) & mask -- a signed char, as on x86
    hash = hash ~ hash >> 6
  end
  hash = (hash * 9) & mask
  return ((hash ~ hash >> 11) * 32769) & mask
end

local crc_table = {}
for byte = 0, 255 do
  local crc = byte
  for _ = 1, 8 do crc = crc >> 1 ~ (crc & 1) * 0xedb88320 end
  crc_table[byte] = crc
end

local function crc32(text)
  local crc = mask
  for i = 1, #text do crc = crc >> 8 ~ crc_table[(crc ~ text:byte(i)) & 0xff] end
  return crc ~ mask
end

local md5_shifts, md5_sines = { 7, 12, 17, 22, 5, 9, 14, 20, 4, 11, 16, 23, 6, 10, 15, 21 }, {}
for i = 0, 63 do md5_sines[i] = math.floor(math.abs(math.sin(i + 1)) * 2 ^ 32) end

-- Returns the first word of the digest.
local function md5(text)
  text = text .. "\x80" .. ("\0"):rep((55 - #text) % 64) .. string.pack("<I8", 8 * #text)
  local a0, b0, c0, d0 = 0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476
  for block = 1, #text, 64 do
    local a, b, c, d = a0, b0, c0, d0
    for i = 0, 63 do
      local mixed, word
      if i < 16 then mixed, word = b & c | ~b & d, i
      elseif i < 32 then mixed, word = d & b | ~d & c, 5 * i + 1
      elseif i < 48 then mixed, word = b ~ c ~ d, 3 * i + 5
      else mixed, word = c ~ (b | ~d), 7 * i end
      mixed = mixed + a + md5_sines[i] + string.unpack("<I4", text, block + word % 16 * 4)
      a, b, c, d = d, b + rotate(mixed, md5_shifts[i // 16 * 4 + i % 4 + 1]), b, c
    end
    a0, b0, c0, d0 = a0 + a, b0 + b, c0 + c, d0 + d
  end
  return a0 & mask
end

-- Returns the sources of the ring's last point up to hash and of the next point, and how far hash is between them.
local function arc(hash)
  local ring = plan.ring
  local low, high = 0, #ring
  while low < high do
    local middle = (low + high + 1) // 2
    if ring[middle][1] <= hash then low = middle else high = middle - 1 end
  end
  local before, after = ring[low] or ring[#ring], ring[low + 1] or ring[1]
  return before[2], after[2], math.floor(((hash - before[1]) & mask) / ((after[1] - before[1]) & mask) * mask)
end

local function low_byte(character) return string.char(utf8.codepoint(character) & 0xff) end

return {
  pymemcache = function(key)
    if key:find("[\x80-\xff]") and utf8.len(key) then -- it hashes characters, not their encoding
      key = key:gsub(utf8.charpattern, low_byte)
    end
    local winner, best, best_name = 0, -1, ""
    for i, source in ipairs(plan.sources) do
      local name = source.host .. ":" .. source.port
      local score = murmur3(name .. "-" .. key)
      if score > best or score == best and name > best_name then winner, best, best_name = i, score, name end
    end
    return winner, math.floor((best / mask) ^ #plan.sources * mask)
  end,
  libmemcached = function(key)
    local hash = one_at_a_time(key)
    return hash % #plan.sources + 1, hash
  end,
  ["libmemcached-ketama"] = function(key)
    local _, source, along = arc((md5(key) - 1) & mask)
    return source, along
  end,
  dalli = function(key)
    local source, _, along = arc(crc32(key))
    return source, mask - along
  end,
  other = function() return 1, 0 end,
}
