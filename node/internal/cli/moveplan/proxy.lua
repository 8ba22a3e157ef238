-- The proxy applies a request to the side in charge. After a write, it copies the key's record to the other side.
-- luacheck: read globals mcp plan libraries, globals mcp_config_pools mcp_config_routes
local attempts = 10
local locate = libraries[plan.library]
local kai_in_charge = { switched = true, finished = true }
local has_begun = { copying = true, switching = true, switched = true, finished = true }

-- Each thread has its own: the stage that it last read from Kai, and the requests that are reading the stage.
local last_stage
local queues = {}

function mcp_config_pools()
  mcp.backend_read_timeout(10) -- seconds; more than KAI_REQUEST_TIMEOUT
  mcp.add_stat(1, "failed_copies")
  -- Kai runs a connection's commands at once only while they are of one kind. The proxy's own reads and its copies
  -- therefore have their own connections. Clients' requests share one in each thread, which keeps their order.
  local pools = {}
  for _, name in ipairs({ "kai", "kai_reads", "kai_copies" }) do
    pools[name] = mcp.pool({ mcp.backend(name, plan.kai.host, plan.kai.port) })
  end
  for i, source in ipairs(plan.sources) do
    pools["source" .. i] = mcp.pool({ mcp.backend("source" .. i, source.host, source.port) })
  end
  return pools
end

local function decode_base64(text)
  local alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
  local bytes, bits, count = {}, 0, 0
  for digit in text:gmatch("[%w+/]") do
    bits, count = bits << 6 | (alphabet:find(digit, 1, true) - 1), count + 6
    if count >= 8 then
      count = count - 8
      bytes[#bytes + 1] = string.char(bits >> count & 0xff)
    end
  end
  return table.concat(bytes)
end

-- A Call is the handling of one request.
local Call = {}
Call.__index = Call

function Call.new(context, handles, r)
  local key, encoded = r:key(), r:raw_line():find("^m") and r:has_flag("b")
  local number, affinity = locate(encoded and decode_base64(key) or key)
  return setmetatable({
    context = context, handles = handles, used = {}, key = key, key_flag = encoded and " b" or "",
    source = "source" .. number, affinity = affinity, attempts = attempts, is_probe = key:find("^kai%-move:probe"),
  }, Call)
end

-- A request can use each handle once.
function Call:handle(pool)
  self.used[pool] = (self.used[pool] or 0) + 1
  return self.handles[pool][self.used[pool]]
end

function Call:send(pool, request) return self.context:enqueue_and_wait(request, self:handle(pool)) end

-- Returns the text of the reply, which is empty after a failure.
function Call:ask(pool, line, value)
  if pool == "kai" then pool = line:find("^mg") and "kai_reads" or "kai_copies" end
  return self:send(pool, mcp.request(line .. "\r\n", value)):raw_string() or ""
end

function Call:meta(pool, command, flags, value)
  return self:ask(pool, command .. " " .. self.key .. " " .. flags .. self.key_flag, value)
end

-- Returns the stage and the epoch, if the reply has a state of this plan.
local function parse_state(reply) return reply:match("^VA [^\n]*\n(%a+) (%d+) " .. plan.id) end

function Call:state_in_kai()
  local stage, epoch = parse_state(self:ask("kai", "mg kai-move:stage v"))
  if last_stage ~= "finished" then last_stage = stage end
  return stage, epoch
end

-- Returns the stage and the epoch, or nil. The stage "copying" is cached in the source, so that it does not need Kai.
-- A command that ends the stage deletes the cache, which also voids the token of a fill that is under way.
function Call:state()
  if last_stage == "finished" then return last_stage end
  if last_stage == "switched" or self.is_probe then return self:state_in_kai() end
  local cached = self:ask(self.source, "mg kai-move:copying c v N0")
  local stage, epoch = parse_state(cached)
  if stage then return stage, epoch end
  stage, epoch = self:state_in_kai()
  local token = cached:match("^VA %d+ c(%d+)")
  if stage == "copying" and token then
    local value = ("%s %s %s"):format(stage, epoch, plan.id)
    self:ask(self.source, ("ms kai-move:copying %d T0 C%s"):format(#value, token), value .. "\r\n")
  end
  return stage, epoch
end

-- Like state, but a connection's requests for one key return in their order, even if they have asked different servers.
function Call:state_in_order()
  local name = self.context:cfd() .. " " .. self.key
  local queue = queues[name] or { entered = 0, left = 0 }
  local ticket = queue.entered
  queues[name], queue.entered = queue, ticket + 1
  local stage, epoch = self:state()
  while queue.left < ticket do self.context:sleep(0.001) end
  queue.left = ticket + 1
  if queue.left == queue.entered then queues[name] = nil end
  return stage, epoch
end

function Call:still_in(epoch) return select(2, self:state_in_kai()) == epoch end

-- Makes the key's record in one pool the same as in another, and reports whether that succeeded within the epoch. It
-- reads the target's cas token first, so it cannot overwrite a newer copy, or a write of the next epoch.
function Call:copy(from, to, epoch)
  local conflicts = 0
  while self.attempts > 0 do
    self.attempts = self.attempts - 1
    local held = self:meta(to, "mg", "c u")
    local token = held:match("^HD c(%d+)")
    if not token and not held:find("^EN") then return false end
    local record = self:meta(from, "mg", "f t v u")
    local size, flags, ttl, value = record:match("^VA (%d+) f(%d+) t(%-?%d+)[^\n]*\n(.*)")
    if not size and not record:find("^EN") then return false end
    if not self:still_in(epoch) then return false end
    if not size and not token then return true end
    local reply
    if size then
      ttl = ttl == "-1" and 0 or math.max(tonumber(ttl), 1)
      if ttl > 30 * 86400 then ttl = os.time() + ttl end
      reply = self:meta(to, "ms", ("%s F%s T%d %s"):format(size, flags, ttl, token and "C" .. token or "ME"), value)
    else
      reply = self:meta(to, "md", "C" .. token)
    end
    if reply:find("^HD") then -- without a token, check that the key was not deleted meanwhile
      if token or self:meta(from, "mg", "u"):find("^HD") then return self:still_in(epoch) end
    elseif reply:find("^EX") then -- the winner of a second conflict has read the record after this write
      conflicts = conflicts + 1
      if conflicts == 2 then return self:still_in(epoch) end
    elseif not reply:find("^N[FS]") then
      return false
    end
  end
  return false
end

-- Writes a source's mark, by which kai move back recognizes later writes as not the proxies'. Only a switch creates the
-- mark (mode S). A write replaces it (mode R), so that it stays absent after a restart of the source.
function Call:mark(source, mode)
  return self:ask(source, ("ms kai-move:mark 0 F%d M%s"):format(os.time(), mode), "\r\n") ~= ""
end

-- The proxy would pass noreply on as "noreplY", with which a server refuses a delete. It still omits the reply.
local function without_noreply(r)
  local line = r:raw_line():match("^([^mg]%S+ +%S.-) +noreply *$")
  return line and mcp.request(line .. "\r\n", r) or r
end

local function is_read(r)
  local command = r:command()
  return command == mcp.CMD_GET or command == mcp.CMD_GETS or
    command == mcp.CMD_MG and not (r:has_flag("N") or r:has_flag("R") or r:has_flag("T"))
end

-- Answers the requests of kai move check and switch. Returns nil for any other request.
function Call:describe(r)
  if r:command() ~= mcp.CMD_MG then return nil end
  if self.key == "kai-move:id" then return "HD " .. plan.id .. "\r\n" end
  if self.key == "kai-move:mark" and r:has_flag("P") then
    for i in ipairs(plan.sources) do self:mark("source" .. i, "S") end
    return "HD\r\n"
  end
  if not r:raw_line():find(" u Pkai%-move$") then return nil end
  local reply = self:meta(self.source, "mg", "u"):sub(1, 2)
  if reply ~= "HD" and reply ~= "EN" then return "SERVER_ERROR " .. self.source .. " does not answer\r\n" end
  return ("%s %s %d\r\n"):format(reply, self.source, self.affinity)
end

function Call:route(r)
  local stage, epoch = self:state_in_order()
  if not stage then return "SERVER_ERROR Kai does not answer, or lacks this proxy's plan (not applied)\r\n" end
  if not has_begun[stage] and not self.is_probe then
    return "SERVER_ERROR run kai move check first (not applied)\r\n"
  end
  local from, to = self.source, "kai"
  if kai_in_charge[stage] then from, to = to, from end
  if stage == "switched" and is_read(r) then -- memcached keeps what is read, for a way back; nothing waits for this
    self.context:enqueue(mcp.request("mg " .. self.key .. " s" .. self.key_flag .. "\r\n"), self:handle(to))
  end
  local reply = self:send(from, without_noreply(r))
  if stage == "finished" or is_read(r) then return reply end
  local copied = self:copy(from, to, epoch) -- after a write, or the "me" by which a repair asks for a copy
  local marked = stage == "copying" or self:mark(self.source, "R")
  if copied and marked then return reply end
  mcp.stat(1, 1)
  local stage_now, epoch_now = self:state()
  if stage_now == "copying" and epoch_now == epoch then return reply end -- a switch will find and repair the key
  if stage_now == "switched" and epoch_now ~= epoch then -- or the write would look as if it had bypassed the proxies
    self:copy("kai", self.source, epoch_now)
    self:mark(self.source, "R")
  end
  return "SERVER_ERROR the write has not reached both memcached and Kai (outcome unknown)\r\n"
end

local function generator(pools, requests_per_pool)
  local result, handles = mcp.funcgen_new(), {}
  for name, pool in pairs(pools) do
    handles[name] = {}
    for i = 1, requests_per_pool(name) do handles[name][i] = result:new_handle(pool) end
  end
  result:ready({ f = function(context)
    return function(r)
      local call = Call.new(context, handles, r)
      return call:describe(r) or call:route(r)
    end
  end })
  return result
end

function mcp_config_routes(pools)
  local types = debug.getregistry()
  assert(types["mcp.response"].raw_string and types["mcp.request"].raw_line, "use memcached 1.6.45 or later")
  local per_write = { kai = 1, kai_reads = 3 * attempts + 4, kai_copies = attempts }
  local per_get = { kai = 1, kai_reads = 1, kai_copies = 0 }
  mcp.attach(mcp.CMD_ANY_STORAGE, generator(pools, function(name) return per_write[name] or 2 * attempts + 7 end))
  for _, command in ipairs({ mcp.CMD_GET, mcp.CMD_GETS }) do -- they come in bulk, and each handle takes memory
    mcp.attach(command, generator(pools, function(name) return per_get[name] or 3 end))
  end
end
