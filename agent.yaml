# Configuration of a Vedette agent. The agent runs on the host of one Redis or Valkey server. It pauses
# the server's writes unless a sentinel with a majority confirms that the server is the master.
# See docs/stock-servers.md#fencing and docs/reference/configuration.md.
#
# Start: vedette agent --config agent.yaml
#
# Commented-out keys are optional and show examples. Unknown keys are errors.

# Name of the group, as configured on the sentinels.
group: mymaster

# Address at which the agent connects to the server.
server: 127.0.0.1:6379

# Address under which the sentinels know the server. Default: `server`.
#announced: 10.0.0.5:6379

# List all sentinels. A confirmation from any one of them is enough.
sentinels: ["127.0.0.1:26379", "127.0.0.1:26479", "127.0.0.1:26579"]

# How long the server may take writes after a confirmation. The agent caps this at half of the group's
# down-after-milliseconds, so that an isolated master stops before it is replaced.
lease-milliseconds: 2000

# Credentials for the server (auth-*) and for the sentinels (sentinel-*). They are read at startup only.
#auth-user: agent
#auth-pass-file: /etc/vedette/agent.pass
#sentinel-user: agent
#sentinel-pass-file: /etc/vedette/sentinel.pass
# Commands that the server has renamed with rename-command.
#rename-commands: { CLIENT: "b840fc02d524045429941cc15f59e41cb7be6c52" }

# TLS to the server and to the sentinels. With `tls-sentinels`, `sentinels` must list TLS ports.
# Certificate and key files are reloaded when they change, or on SIGHUP.
tls-server: no
tls-sentinels: no
#tls-ca-cert-file: /etc/vedette/ca.crt
# Client certificate, for a server or sentinel with tls-auth-clients.
#tls-cert-file: /etc/vedette/agent.crt
#tls-key-file: /etc/vedette/agent.key
# Name to expect in the server's certificate. Usually needed, because few certificates list 127.0.0.1.
#tls-server-name: redis.example
# Name check. yes: always. optional: only if the certificate has a subjectAltName. no: verify the CA only.
#tls-verify-name: yes
# Name to expect in the sentinels' certificates. Default: the host in `sentinels`.
#tls-sentinel-name: sentinel.example
