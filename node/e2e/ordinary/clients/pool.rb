# frozen_string_literal: true

# Serves a page for each key, on threads that share a pool of Dalli's connections; see ../worker_test.go.

require 'logger'
require 'connection_pool'
require 'dalli'

# @param pool [ConnectionPool]
# @param key [String]
# @return [String, nil] the key, if the page has stored it
def serve(pool, key)
  pool.with do |client|
    client.get('shared-0')
    key if client.set(key, key)
  end
rescue Dalli::DalliError, Timeout::Error, SystemCallError
  nil
end

# Adds a key to its home as Rails updates a session: the read and the write each take a connection from the pool.
#
# @param pool [ConnectionPool]
# @param key [String]
# @return [String, nil] the key, if the page has stored it
def checkouts(pool, key)
  home = key.split('-').values_at(0, 2).join('-')
  session = pool.with { |client| client.get(home) }
  Thread.pass
  key if pool.with { |client| client.set(home, "#{session} #{key}") }
rescue Dalli::DalliError, Timeout::Error, SystemCallError
  nil
end

# Does the same on one connection, which the pool gives to the same thread again.
#
# @param pool [ConnectionPool]
# @param key [String]
# @return [String, nil] the key, if the page has stored it
def checkout(pool, key)
  pool.with { checkouts(pool, key) }
end

page = method(ARGV.first == 'pool' ? :serve : ARGV.first)
Dalli.logger = Logger.new(nil)
pools = Hash.new { |all, server| all[server] = ConnectionPool.new { Dalli::Client.new(server) } }
$stdout.sync = true
puts 'ready'
$stdin.each_line do |line|
  host, port, *keys = line.split
  pool = pools["#{host}:#{port}"]
  threads = keys.map { |key| Thread.new { page.call(pool, key) } }
  puts threads.filter_map(&:value).join(' ')
end
