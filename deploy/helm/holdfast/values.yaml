# See docs/operations/kubernetes.md. The objects have fixed names, because the nodes store each
# other's addresses: install one release per namespace.
#
# A setting "identity: NAME" means the secret holdfast-NAME, with ca.pem, NAME.pem and NAME-key.pem.

# The image of a release, or that from "make image" in your own registry.
image: holdfast
# Such as [{name: registry-login}].
imagePullSecrets: []

nodes:
  # A new cluster starts with 3 and 0. Changing these adds or removes pods, but not cluster members:
  # see docs/operations/membership.md.
  replicas: 3
  firstOrdinal: 0
  # Kubernetes rejects a later change of these two. An empty class is the default one.
  # Plan 2.25 times the memory, plus 2Gi: see docs/operations/sizing.md.
  storage: 10Gi
  storageClass: ""
  cpu: 500m
  # The state quota defaults to a quarter of this.
  memory: 2Gi
  # An existing service account, for example one whose IAM role may use the value store.
  serviceAccount: ""
  nodeSelector: {}
  tolerations: []
  # Further settings, such as [{name: HOLDFAST_HOLD_FORMAT, value: "7"}].
  env: []

backup:
  # If you keep backups for longer, also raise valueStore.grace and relay.stepGrace. The chart
  # enforces this, but counts a list or range of days, such as "0 3 * * 1-5", as every day.
  # A disaster loses all writes since the last backup: see docs/operations/backup-and-restore.md.
  schedule: "15 * * * *"
  keep: 48
  # Ends a backup that is stuck, which would block all later ones.
  deadlineSeconds: 3000
  storage: 10Gi
  storageClass: ""
  # Its certificate needs the role backup or operator.
  identity: operator

# For inputs and results over 1 MiB. Set either url or claim.
valueStore:
  # Such as s3://acme-holdfast/values?region=eu-west-1.
  url: ""
  # A secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secret: ""
  # An existing ReadWriteMany claim, which all nodes mount.
  claim: ""
  # How long a value outlives its job. It must exceed the age of the oldest backup.
  grace: 72h

# Copies finished jobs to PostgreSQL.
archiver:
  enabled: false
  # One works, and the others stand by.
  replicas: 2
  identity: archiver
  # A secret with the key url. Its other keys, such as a CA for sslrootcert, are files in /database.
  databaseSecret: holdfast-database
  # Flags of "holdfast archive run", such as [--keep=2160h].
  args: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# The transactional outboxes to relay from PostgreSQL, by name, such as
#   shop: {databaseSecret: shop-database}
# databaseSecret is as for the archiver. The secret holdfast-outbox-NAME has ca.pem, and under the
# key token a token that names the outbox. An entry may also override the settings under relay.
outboxes: {}

relay:
  # For each outbox. One works, and the others stand by.
  replicas: 2
  # How long the result of a SQL step outlives the need for it. It must exceed the age of the oldest backup.
  stepGrace: 72h
  # Further flags of "holdfast outbox run".
  args: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# The identity providers with which people sign in, as in docs/operations/sign-in.md.
oidc:
  issuers: []

# The Service holdfast-client, which leads to any ready node.
clientService:
  enabled: false

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  identity: monitor
  # A host name that the certificate of every node has.
  serverName: localhost
  interval: 15s
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}

# Admits only the chart's own pods and these peers to the nodes.
networkPolicy:
  enabled: false
  # May use gRPC and HTTP. The default is every pod in the same namespace.
  clients:
    - podSelector: {}
  # May use HTTP. Required with serviceMonitor.
  monitors: []
