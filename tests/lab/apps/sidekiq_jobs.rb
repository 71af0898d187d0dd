# Sidekiq: a job and the worker's heartbeat. `sidekiq --require` runs the worker.
require "sidekiq"
require "sidekiq/api"
require "timeout"
require_relative "journal"

host, port, group = ENV.values_at("PROOF_HOST", "PROOF_PORT", "PROOF_GROUP")
url = "redis://:#{ENV["PROOF_PASSWORD"]}@#{group || "#{host}:#{port}"}/#{ENV.fetch("PROOF_DATABASE", 0)}"
sentinels = group && host.split(",").map { |name| { host: name, port: port.to_i } }
options = { url: url, sentinels: sentinels, namespace: ENV["NAMESPACE"] }.compact
Sidekiq.configure_client { |config| config.redis = options }
Sidekiq.configure_server { |config| config.redis = options }
# Sidekiq 6.4 would fill the log with them.
Redis.silence_deprecations = true

class Square
  include Sidekiq::Worker

  def perform(number)
    record "got #{number}"
    sleep ENV["PROOF_JOB_MS"].to_f / 1000
    # Sidekiq stores no results.
    Sidekiq.redis { |redis| redis.rpush("results", number * number) }
  end
end

if ARGV == ["producer"]
  $stdin.each_line do |line|
    queue, number = line.split
    Square.set(queue: queue).perform_async(number.to_i)
    record "ack #{number}"
  rescue StandardError => e
    record "error #{number} #{e.inspect}"
  end
elsif !Sidekiq.server?
  until_stopped do |number|
    Square.perform_async(number)
    _, result = Sidekiq.redis { |redis| redis.blpop("results", timeout: 60) }
    raise "job #{number} returned #{result.inspect}" unless result == (number * number).to_s

    Timeout.timeout(60) { sleep 0.1 until Sidekiq::ProcessSet.new.count == 1 }
    record "ack #{number}"
    sleep 0.02
  end
end
