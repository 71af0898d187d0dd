# redis-rb without reconnection attempts. applications.py describes the journal.
require "redis"

journal = File.open(ENV["PROOF_JOURNAL"], "a")
journal.sync = true
client = Redis.new(host: ENV["PROOF_HOST"], port: ENV["PROOF_PORT"].to_i, password: ENV["PROOF_PASSWORD"], reconnect_attempts: 0, timeout: 60)
(0..).each do |number|
  break if File.exist?(ENV["PROOF_STOP"])

  key = "rb:#{number % 31}"
  was_connected = client.connected?
  journal.puts "ack #{number} #{key} #{client.rpush(key, number)}"
  sleep 0.01
rescue Redis::BaseError => e
  journal.puts "error #{e.inspect}"
  journal.puts "closed" if was_connected && e.is_a?(Redis::BaseConnectionError)
  sleep 0.25
end
journal.puts "stopped"
sleep
