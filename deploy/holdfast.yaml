# Configuration of one Holdfast node. Unchanged, it runs a single-node cluster
# once the three TLS files exist.
#
# All settings:     man holdfast-serve
# Check this file:  holdfast config show --config /etc/holdfast/holdfast.yaml

# The node ID. It must match the common name in the node's certificate.
id: n1

# The initial cluster members, and the addresses at which clients and peers reach them.
# A single node does not survive the loss of its machine. For three, list all three on
# every server BEFORE the first start. After that, use "holdfast cluster add".
peers:
  n1: localhost:7400
  # n1: 10.0.0.1:7400
  # n2: 10.0.0.2:7400
  # n3: 10.0.0.3:7400

# Listen address for clients and peers, here on all interfaces.
addr: ":7400"
# Listen address for health checks, metrics, the HTTP API and the console at /ui/.
http-addr: ":8400"

# Holds the Raft log and snapshots. The systemd unit overrides this with --data-dir.
# Plan six times the state, plus 2 GiB: see docs/operations/sizing.md.
data-dir: /var/lib/holdfast

# "holdfast cert init" creates these files. The user holdfast must be able to read them.
# Changed files are reloaded without a restart.
tls-ca: /etc/holdfast/ca.pem
tls-cert: /etc/holdfast/n1.pem
tls-key: /etc/holdfast/n1-key.pem

# Memory that the state may use. The default is a quarter of the machine's memory.
# state-quota: 4GiB

# How long deleted or rejected data may stay in the Raft log and in snapshots:
# see docs/operations/erasure.md.
# log-max-age: 24h

# Where inputs and results over 1 MiB are stored. A single node needs no setting; several
# need the same bucket. Put its credentials in /etc/holdfast/holdfast.env.
# value-store: s3://acme-holdfast/values?region=eu-west-1
# Or a directory that all nodes mount. The systemd unit may write to this one:
# value-store: /var/lib/holdfast-values

# How long such a value outlives its job. Backups refer to values, so this must exceed the
# age of the oldest backup. holdfast-backup.timer keeps 48 hourly ones.
value-grace: 72h

# Web pages that may follow the output streams of jobs, with a stream token.
# stream-origins: [https://app.example.com]

# debug, info, warn or error; text or json.
# log-level: info
# log-format: text
