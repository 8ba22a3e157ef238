# frozen_string_literal: true

# Runs commands with Dalli or Rails; see rig/probes.go. Arguments: the client, and Rails' settings file.

require 'logger'
require 'dalli'

# Dalli resends a command for as long as it can connect. This logger counts its failures, and ends the command.
class Failures < Logger
  attr_writer :count

  def warn(*)
    throw :result, 'resends' if (@count += 1) > 3
  end
end

# Dalli by itself.
class Library
  def initialize(server, timeout)
    @client = Dalli::Client.new(server, timeout.zero? ? {} : { socket_timeout: timeout })
  end

  def stored_key(key) = key
  def get(key) = @client.get(key)
  def multi(key) = @client.get_multi([key])[key]
  def set(key, value, expiry = nil) = @client.set(key, value, expiry&.to_i)
  def flush(_key) = @client.flush.all?
end

# A Rails session with the manual's settings. A get loads it, and a set saves the one that was loaded last.
class Session
  # The part of Rails' configuration that the manual uses.
  Config = Struct.new(:cache_store) do
    def session_store(name) = name == :cache_store || raise("unknown session store #{name}")
  end

  def self.config = @config ||= Config.new

  def initialize(server, timeout)
    recipe = Session.config.cache_store
    @cache = recipe.class.new(server, recipe.options.merge(socket_timeout: timeout))
    @store = ActionDispatch::Session::CacheStore.new(nil, cache: @cache)
    @request = ActionDispatch::Request.new({})
  end

  def stored_key(key) = "_session_id:#{id(key).private_id}"
  def flush(_key) = @cache.clear.all?

  def get(key)
    @request = ActionDispatch::Request.new({})
    @store.find_session(@request, id(key)).last['value']
  end

  def set(key, value, expiry = nil)
    @store.write_session(@request, id(key), { 'value' => value }, { expire_after: expiry&.to_i })
    true # only an exception fails the page
  end

  private

  def id(key) = Rack::Session::SessionId.new(key)
end

if ARGV[0] == 'rails'
  require 'active_support'
  require 'action_dispatch'
  Session.class_eval File.read(ARGV[1]), ARGV[1]
end

def run(clients, verb, key, *args)
  if verb == 'open'
    clients[key] = (ARGV[0] == 'rails' ? Session : Library).new(args[0], Integer(args[1]))
    return "ok #{clients[key].stored_key(key)}"
  end
  describe(verb, clients[key].public_send(verb, key, *args))
end

def describe(verb, result)
  return result ? 'stored' : 'error false' if verb == 'set'
  return result ? 'ok' : 'error false' if verb == 'flush'

  result.nil? ? 'miss' : "hit #{result}"
end

$stdout.sync = true
Dalli.logger = Failures.new(nil)
clients = {}
$stdin.each_line do |line|
  Dalli.logger.count = 0
  puts(catch(:result) { run(clients, *line.split) })
rescue StandardError => e
  puts "error #{e.inspect.tr("\r\n", ' ')}"
end
