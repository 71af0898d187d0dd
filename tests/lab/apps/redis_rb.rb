# redis-rb. The arguments are `plain`, or the ports of the sentinels.

require "redis"
require_relative "journal"

TIMEOUT_S = 60
$stdout.sync = true

def now
  Process.clock_gettime(Process::CLOCK_MONOTONIC)
end

# For a test that kills the master. Prints `writing PORT` when the first write is acknowledged, and `switched PORT N`
# when another master has acknowledged N and a replica has it.
def failover(ports)
  sentinels = ports.map { |port| { host: "127.0.0.1", port: Integer(port) } }
  master, replica = %i[master slave].map do |role|
    Redis.new(url: "redis://mymaster", sentinels: sentinels, role: role, timeout: 1, reconnect_attempts: 1)
  end
  deadline = now + TIMEOUT_S
  first = nil
  last = "nothing failed yet"
  (1..).each do |n|
    abort "not through the failover in #{TIMEOUT_S} s; last: #{last}" if now > deadline
    begin
      # One transaction, so that one server gives both replies.
      written, info = master.multi do |transaction|
        transaction.set("client:key", n.to_s)
        transaction.info("server")
      end
      raise Redis::CommandError, "SET answered #{written}" unless written == "OK"
      port = Integer(info["tcp_port"])
      if first.nil?
        first = port
        puts "writing #{port}"
      elsif port != first
        until replica.get("client:key") == n.to_s
          abort "no replica has the write in #{TIMEOUT_S} s" if now > deadline
          sleep 0.02
        end
        puts "switched #{port} #{n}"
        exit
      end
    rescue Redis::BaseError => error
      last = "#{error.class}: #{error.message}"
    end
    sleep 0.02
  end
end

# Without reconnection attempts.
def plain
  client = Redis.new(host: ENV["PROOF_HOST"], port: ENV["PROOF_PORT"].to_i, password: ENV["PROOF_PASSWORD"], reconnect_attempts: 0, timeout: 60)
  until_stopped do |number|
    key = "rb:#{number % 31}"
    was_connected = client.connected?
    record "ack #{number} #{key} #{client.rpush(key, number)}"
    sleep 0.01
  rescue Redis::BaseError => e
    record "error #{e.inspect}"
    record "closed" if was_connected && e.is_a?(Redis::BaseConnectionError)
    sleep 0.25
  end
end

ARGV == ["plain"] ? plain : failover(ARGV)
