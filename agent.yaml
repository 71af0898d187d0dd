# Vedette host agent: stands beside one stock Redis or Valkey server, on the same host, and makes it
# hold writes back while no sentinel in touch with the majority says that it is master.
# Start it with: vedette agent --config agent.yaml
#
# A key after a bare '#' is optional and off; its value is an example. Unknown keys are errors.

# The group, as the sentinels name it.
group: mymaster

# Where the agent reaches the server.
server: 127.0.0.1:6379

# The server as the sentinels know it, where that is another address.
#announced: 10.0.0.5:6379

# Every sentinel of the fleet; one that is in touch with the majority is enough.
sentinels: ["127.0.0.1:26379", "127.0.0.1:26479", "127.0.0.1:26579"]

# How long the server may take writes after the last word that it is master. Never more than half of
# the group's down-after-milliseconds, so that a server that is cut off stops before it is replaced.
lease-milliseconds: 2000

# Credentials of the server, and the password of the sentinels.
#auth-user: agent
#auth-pass-file: /etc/vedette/agent.pass
#sentinel-user: agent
#sentinel-pass-file: /etc/vedette/sentinel.pass
# Commands that rename-command in the server's redis.conf has renamed.
#rename-commands: { CLIENT: "b840fc02d524045429941cc15f59e41cb7be6c52" }

# TLS to the server and to the sentinels (`sentinels` then names their TLS ports). Files that change are
# taken up while it runs, or at once with SIGHUP.
tls-server: no
tls-sentinels: no
#tls-ca-cert-file: /etc/vedette/ca.crt
# Shown to those who ask for one (tls-auth-clients).
#tls-cert-file: /etc/vedette/agent.crt
#tls-key-file: /etc/vedette/agent.key
# Expected in their certificates instead of the host that is dialled: 127.0.0.1 is seldom in one.
#tls-server-name: redis.example
# optional: a certificate without a subjectAltName is verified by its CA alone. no: every certificate is.
#tls-verify-name: yes
#tls-sentinel-name: sentinel.example
