# frozen_string_literal: true

# Runs Dalli on a Unix socket. For each line of input, it checks its last value and stores that line.

require 'dalli'

Dalli.logger.level = Logger::FATAL
client = Dalli::Client.new(ARGV.fetch(0), socket_timeout: 10, down_retry_delay: 0)
last = nil
$stdout.sync = true
$stdin.each_line do |line|
  raise 'wrong value' unless client.get('ruby') == last
  raise 'not stored' unless client.set('ruby', last = line)

  puts 'ok'
end
