# frozen_string_literal: true

# Writes, subscribes and works off a queue with redis-rb or Sidekiq, until it is killed. See README.md.
require 'redis'
require 'sidekiq'

SENTINELS = ENV.fetch('REDIS_SENTINELS').split(',').map { |address| %i[host port].zip(address.split(':')).to_h }
TIMEOUTS = ENV.fetch('REDIS_TIMEOUTS').empty? ? {} : { timeout: 1 }
# From version 5 on, redis-rb is built on redis-client, as is Sidekiq from version 7 on.
MASTER = Redis::VERSION.start_with?('4') ? { url: 'redis://mymaster' } : { name: 'mymaster' }
ADDRESS = { **MASTER, sentinels: SENTINELS, role: :master, password: ENV.fetch('REDIS_PASSWORD') }.freeze
OPTIONS = SENTINELS.empty? ? { url: ENV.fetch('REDIS_URL') } : ADDRESS.merge(TIMEOUTS)
$stdout.sync = true
Redis.silence_deprecations = true
%i[configure_client configure_server].each { |side| Sidekiq.public_send(side) { |config| config.redis = OPTIONS.dup } }
Sidekiq.logger.level = :warn

# Prints its argument.
class Take
  include Sidekiq::Worker

  def perform(number) = $stdout.write("took #{number}\n")
end

def repeat(event = 'disturbed')
  loop do
    begin
      yield
    rescue StandardError => e
      $stdout.write("#{event} #{e.inspect}\n")
    end
    sleep 0.05
  end
end

def write(redis)
  repeat('error') do
    number = (Time.now.to_f * 1000).to_i
    redis.set("#{ARGV[0]}:#{number}", 1)
    $stdout.write("wrote #{number}\n")
    yield number
  end
end

def redis_rb(name)
  writer, subscriber, worker = Array.new(3) { Redis.new(OPTIONS.dup) }
  subscribe = TIMEOUTS.empty? ? [:subscribe] : [:subscribe_with_timeout, 2]
  listen = proc { |on| on.message { |_, number| $stdout.write("heard #{number}\n") } }
  Thread.new { repeat { subscriber.public_send(*subscribe, name, &listen) } }
  Thread.new { repeat { loop { worker.blpop(name, timeout: 1)&.then { |_, number| Take.new.perform(number) } } } }
  write(writer) { |number| [writer.publish(name, number), writer.rpush(name, number)] }
end

if $PROGRAM_NAME == __FILE__
  redis_rb(ARGV[0]) if ARGV[0] == 'redis-rb'
  spawn('sidekiq', '--require', File.expand_path(__FILE__))
  write(Redis.new(OPTIONS.dup)) { |number| Take.perform_async(number) }
end
