# frozen_string_literal: true

# Writes through Ruby's cluster client, which knows one address, until its input ends. See README.md.

require "redis"

$stdout.sync = true
input = Thread.new { $stdin.read }
redis = Redis.new(cluster: [ENV.fetch("REDIS_URL")])
acknowledged = (0..).lazy.take_while { input.alive? }.select do |number|
  sleep 0.02
  redis.set("ruby:#{number}", "v")
  puts "done"
  true
rescue Redis::BaseError => e
  warn "ruby #{e.message}"
end.to_a
abort "a write is lost" unless acknowledged.all? { |number| redis.get("ruby:#{number}") == "v" }
