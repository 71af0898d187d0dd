# What the Ruby applications share. journal.py describes the settings and the journal.

def record(line) = File.write(ENV["PROOF_JOURNAL"], "#{line}\n", mode: "a")

# Yields 0, 1, 2 and so on. It never returns, because an exit counts as an error.
def until_stopped
  (0..).each do |number|
    break if File.exist?(ENV["PROOF_STOP"])

    yield number
  end
  record "stopped"
  sleep
end
