# frozen_string_literal: true

# Runs Dalli with TLS and SASL. The arguments are a node and the file of its authority.

require 'dalli'
require 'openssl'

server, ca_file = ARGV
Dalli.logger.level = Logger::FATAL
tls = OpenSSL::SSL::SSLContext.new
tls.set_params(ca_file:)
client, stranger = %w[right wrong].map do |password|
  Dalli::Client.new(server, username: 'app', password:, ssl_context: tls, socket_timeout: 10)
end

values = (0..5).to_h { |i| ["app:dalli-#{i}", "\0\r\nEND\r\n" * (10**i)] }
values.each { |key, value| client.set(key, value) }
raise 'wrong values' unless values.all? { |key, value| client.get(key) == value }

# A refused key must not disturb a multi-get. In Dalli 3.0, get_multi works only without TLS.
plaintext = Dalli::Client.new(server, username: 'app', password: 'right', socket_timeout: 10)
raise 'wrong multi-get' unless plaintext.get_multi(['other'] + values.keys).except('other') == values

[[client, 'other'], [stranger, 'app:wrong']].each do |who, key|
  who.set(key, 'forbidden')
  raise "stored #{key}"
rescue Dalli::DalliError
  next
end
puts 'ok dalli tls sasl'
