# The settings of one Holdfast node. As it is, this file runs a cluster of one node,
# once the three files of certificates are there.
#
# All settings:     man holdfast-serve
# Check this file:  holdfast config show --config /etc/holdfast/holdfast.yaml

# The name of this node. It is also the name in its certificate.
id: n1

# The first nodes of the cluster, and where clients and other nodes reach them.
# One node does not outlive the loss of its machine. For three, list all three here
# BEFORE the first start, the same on each server. Later, use "holdfast cluster add".
peers:
  n1: localhost:7400
  # n1: 10.0.0.1:7400
  # n2: 10.0.0.2:7400
  # n3: 10.0.0.3:7400

# Where this node listens for clients and other nodes: on all addresses of the machine.
addr: ":7400"
# The same for health, metrics, the JSON API and the console at /ui/.
http-addr: ":8400"

# The log and the snapshots. The unit for systemd names this folder too, and wins.
data-dir: /var/lib/holdfast

# "holdfast cert init" makes these files. The user holdfast has to read them.
# New ones are taken into use without a restart.
tls-ca: /etc/holdfast/ca.pem
tls-cert: /etc/holdfast/n1.pem
tls-key: /etc/holdfast/n1-key.pem

# How much memory the state may take. Without this: a quarter of the machine's.
# state-quota: 4GiB

# debug, info, warn or error; text or json.
# log-level: info
# log-format: text
