# frozen_string_literal: true

# Uses Sidekiq with its default settings, round after round, until its standard input ends. See README.md.
require 'securerandom'
require 'sidekiq'

# Pushes its argument in upper case to a list of that name.
class Shout
  include Sidekiq::Worker

  def perform(text)
    Sidekiq.redis { |redis| redis.rpush(text, text.upcase) }
  end
end

if $PROGRAM_NAME == __FILE__
  worker = spawn('sidekiq', '--require', File.expand_path(__FILE__), in: File::NULL, out: :err)
  at_exit { Process.kill('KILL', worker) }
  reader = Thread.new { $stdin.read }
  $stdout.sync = true
  while reader.alive?
    begin
      name = SecureRandom.hex(8)
      Shout.perform_async(name)
      _, result = Sidekiq.redis { |redis| redis.blpop(name, timeout: 5) } || raise('the job has no result')
      abort "wrong: a job has the result #{result}" unless result == name.upcase
      puts 'done'
    rescue StandardError => e
      warn "disturbed: #{e.inspect}"
    end
    sleep 0.05
  end
end
