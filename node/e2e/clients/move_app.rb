# frozen_string_literal: true

# Fills servers with Dalli's defaults: PREFIX COUNT SERVER... It prints how many calls succeed.

require 'dalli'

prefix, count, *servers = ARGV
client = Dalli::Client.new(servers)
puts((0...Integer(count)).count { |i| client.set("#{prefix}:#{i}#{' é' * (i % 3)}", 'value', 3600) })
