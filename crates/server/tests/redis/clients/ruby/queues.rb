# frozen_string_literal: true

# Enqueues jobs for the worker of Sidekiq until its standard input ends. See ../kill_queues.py.
require 'io/wait'
require 'sidekiq'

BACKLOG_MAX = 4
TIMEOUT_SECONDS = 60
$stdout.sync = true
Redis.silence_deprecations = true
Sidekiq.logger.level = :warn
# A client that times out sends its command again, which no patience makes up for.
%i[configure_client configure_server].each do |side|
  Sidekiq.public_send(side) { |config| config.redis = { url: ENV.fetch('REDIS_URL'), timeout: TIMEOUT_SECONDS } }
end

# Uses one write, because the producer and the worker share the pipe.
def say(event, job) = $stdout.write("#{event} #{job}\n")

# Pushes its argument to the list of results.
class Note
  include Sidekiq::Worker

  def perform(job)
    say('ran', job)
    Sidekiq.redis { |redis| redis.rpush('results', job) }
  end
end

if $PROGRAM_NAME == __FILE__
  spawn('sidekiq', '--require', File.expand_path(__FILE__), in: File::NULL)
  jobs = 0
  until $stdin.wait_readable(0.1)
    begin
      next if Sidekiq.redis { |redis| redis.llen('queue:default') } >= BACKLOG_MAX

      Note.perform_async(jobs + 1)
      say('enqueued', jobs += 1)
    rescue Redis::BaseError => e
      warn "sidekiq is disturbed: #{e.inspect}"
      sleep 0.1
    end
  end
  jobs.times do
    _, job = Sidekiq.redis { |redis| redis.blpop('results', timeout: TIMEOUT_SECONDS) } || break
    say('finished', job)
  end
end
