# frozen_string_literal: true

# Runs Dalli in each protocol that the installed version has. It writes through the first node and reads through all.

require 'dalli'

def expect(got, want)
  raise "got #{got.inspect[0, 200]}, want #{want.inspect[0, 200]}" unless got == want
end

version = Gem::Version.new(Dalli::VERSION)
protocols = {}
protocols['binary'] = {} if version < Gem::Version.new('5')
protocols['meta'] = { protocol: :meta } if version >= Gem::Version.new('3.2')

protocols.each do |protocol, options|
  name = "dalli #{protocol}" # a key may have a space
  writer, reader = [ARGV.take(1), ARGV].map { |nodes| Dalli::Client.new(nodes, options.merge(socket_timeout: 10)) }
  values = (0..4).to_h { |i| ["#{name} #{i}", "\0\r\nEND\r\n" * (10**i)] }
  writer.multi { values.each { |key, value| writer.set(key, value) } }
  expect writer.get(values.keys.last), values.values.last # waits for the quiet sets
  expect reader.get_multi(values.keys + ['missing']), values
  expect [writer.incr(name, 1, 0, 41), reader.incr(name, 2), writer.decr(name)], [41, 43, 42]
  token = writer.set(name, { a: 1 })
  expect reader.get_cas(name), [{ a: 1 }, token]
  expect [reader.set_cas(name, 'new', token), writer.set_cas(name, 'lost', token)].map(&:!), [false, true]
  expect [reader.add(name, 'lost'), reader.delete_cas(name, token), reader.touch(name, 100)], [false, false, true]
  expect [writer.gat(name, 100), writer.delete(name), reader.get(name)], ['new', true, nil]
  expect reader.stats.values.map { |stats| stats.key?('kai_version') }.uniq, [true]
  puts "ok #{name}"
end
