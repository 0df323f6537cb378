# docs/kubernetes.md has the procedures. NAME is the release's name, with "-chronik" added unless it has that word.

# Replaces NAME. At most 40 characters.
fullnameOverride: ""
# Without a dot at the end.
clusterDomain: cluster.local
# "[::]" if pods have IPv6 addresses.
listenHost: 0.0.0.0

image:
  # A released chart names the released image. In a checkout, set this to where you have pushed yours.
  repository: chronik
  # Empty: the chart's appVersion.
  tag: ""
  # "sha256:...", in place of the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# No pod calls the Kubernetes API. The account is for a cloud role that gives access to the bucket.
serviceAccount:
  # An existing account. Empty: the chart creates NAME.
  name: ""
  annotations: {}

# Set the three ids to null where the platform assigns them, as OpenShift does.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  seccompProfile: { type: RuntimeDefault }

# The rack of brokers and gateways.
rack:
  # A label of the pod. Kubernetes copies this one from the node if PodTopologyLabelsAdmission is on.
  podLabel: topology.kubernetes.io/zone
  # One rack for all pods, in place of the label.
  name: ""

broker:
  replicas: 3
  # Any that `--help` lists, such as `storage: { reserve-bytes: 1000000000 }`. They override those of the chart.
  config: {}
  # The memory budget follows from the limit.
  resources:
    requests: { cpu: 500m, memory: 2Gi }
    limits: { memory: 2Gi }
  # Kubernetes allows no change of these after the installation. className: null is the default class, "" is none.
  storage: { size: 100Gi, className: null, labels: {}, annotations: {} }
  # With a size, such as 8Gi, the WAL gets a volume of its own. vacate moves it back, before that volume is removed.
  walStorage: { size: "", className: null, labels: {}, annotations: {}, vacate: false }
  # How long a terminating pod keeps serving while no leading controller answers its stop check. 0: no check.
  stopCheckSeconds: 60
  # How long it keeps serving while the cluster cannot do without it. Kubernetes needs a limit; this is a week.
  stopHoldSeconds: 604800
  # hard: never two on one node. soft: only if there is no other node. none: no rule.
  antiAffinity: hard
  # The same for an even spread over zones.
  zoneSpread: soft
  # Evictions take one pod at a time.
  disruptionBudget: true
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  # Additions to the container and its pod.
  env: []
  volumes: []
  volumeMounts: []
  # Merged into the pod's template last, such as `metadata: { annotations: ... }`. A list replaces the chart's.
  podTemplate: {}

# The keys mean the same as for brokers.
controller:
  # 1, 3, 5 or 7.
  replicas: 3
  # Only during a restore (docs/kubernetes.md): each pod waits for a backup before it starts.
  restore: false
  # Restore a backup with users or ACLs, also those that were revoked after it.
  reviveRights: false
  config: {}
  resources:
    requests: { cpu: 300m, memory: 512Mi }
    limits: { memory: 512Mi }
  storage: { size: 10Gi, className: null, labels: {}, annotations: {} }
  stopCheckSeconds: 60
  stopHoldSeconds: 604800
  antiAffinity: hard
  zoneSpread: soft
  disruptionBudget: true
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  env: []
  volumes: []
  volumeMounts: []
  podTemplate: {}

gateway:
  # null leaves the number to an autoscaler.
  replicas: 3
  config: {}
  resources:
    requests: { cpu: 500m, memory: 1Gi }
    limits: { memory: 1Gi }
  # How long a terminating pod keeps serving, so that Services and load balancers can take it out first.
  stopDelaySeconds: 5
  # The Service for clients inside Kubernetes. `spec` is merged in, such as `trafficDistribution: PreferClose`.
  service: { annotations: {}, spec: {} }
  # How clients inside Kubernetes reach each broker (docs/addresses.md).
  addresses:
    # ports: broker N has the port 10000+N. names: it has the name broker-N.DOMAIN. one-node: clients see one node.
    # auto: ports in a new installation, and in an upgrade the form that the release has.
    # With `helm template` or Argo CD, set the form. There, auto means ports inside and one node outside.
    form: auto
    # For names. Point *.DOMAIN at the Service. cert-manager adds that name to the gateways' certificate.
    domain: ""
    # The Service has ports for at least this many brokers, in any form. Use it to open ports before they are needed.
    minPorts: 0
  # With hard, an update needs a spare node.
  antiAffinity: soft
  zoneSpread: soft
  disruptionBudget: true
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  env: []
  volumes: []
  volumeMounts: []
  podTemplate: {}

schemaRegistry:
  # Gateways serve a schema registry at NAME-gateway:8090/registry. true, false or auto.
  # auto: on in a new installation, as before in an upgrade, and off if `gateway` names an outside registry.
  # With `helm template` or Argo CD, set true. There, auto means off, because an upgrade looks like an installation.
  builtIn: auto

# One pod that writes topics into Iceberg tables; see docs/kubernetes.md#iceberg-tables.
iceberg:
  enabled: false
  # Empty: image.repository with "-iceberg" added. The tag is that of `image`.
  image: { repository: "", digest: "" }
  # The settings of docs/iceberg.md. It needs topics, catalog.url and bucket.url. The chart adds the gateways' address,
  # the built-in schema registry, the login and the traces.
  config: {}
  # With security.enabled: a user that you create, and an existing Secret with its password in the key `password`.
  login: { user: iceberg, passwordSecret: "" }
  # As in `bucket`, for the tables' bucket. Empty: the service account's cloud role.
  credentialsSecret: ""
  # An existing account, for a cloud role of its own. Empty: that of the other pods.
  serviceAccountName: ""
  resources:
    requests: { cpu: 500m, memory: 512Mi }
    limits: { memory: 512Mi }
  # These mean the same as for brokers. Mount the catalog's token or client secret with them.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  env: []
  volumes: []
  volumeMounts: []
  podTemplate: {}

# A hook gives this file to `chronik apply` after each installation and upgrade. It fails if its plan would delete.
apply:
  # The file's text, as from `--set-file apply.file=chronik.toml`. Empty: no hook.
  file: ""
  # The texts of the schemas that it names with `file`, by their paths.
  files: {}

probes:
  startup: { periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 1200 }
  liveness: { periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 }
  readiness: { periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 3 }

# Hooks that empty brokers before their pods go, and add and remove controllers.
scaling:
  # Switch them off if the cluster has members outside of this release: they would be removed.
  enabled: true
  # true: they run as Jobs in sync waves, because a rollback by Argo CD skips hooks. false: they are Helm's hooks.
  # auto: true if the chart is rendered without a cluster, as Argo CD does it.
  argoCd: auto

# The pods of hooks and of `helm test`. They run on the same nodes as controllers may.
jobs:
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 256Mi }
  podTemplate: {}

# One load balancer for clients outside of Kubernetes, whatever the number of brokers.
external:
  enabled: false
  # The name or address under which those clients reach the load balancer.
  host: ""
  # The bootstrap port. With the type NodePort, this is the port on the nodes.
  port: 9094
  # As in `gateway`. Broker N has the port portBase+N. portBase: null is `port`, and an empty domain is `host`.
  addresses: { form: auto, domain: "", minPorts: 0, portBase: null }
  type: LoadBalancer
  # `spec` is merged in, such as `loadBalancerSourceRanges` or `externalTrafficPolicy`.
  service: { annotations: {}, spec: {} }
  # A Secret with tls.crt and tls.key for `host`, and any *.DOMAIN. Empty: the gateways' certificate.
  tlsSecret: ""
  # Settings of the listener, such as `proxy-protocol-from`.
  listener: {}
  # Without security.enabled, anyone who reaches the port can read and delete everything.
  allowPlaintext: false

security:
  # TLS on all ports, logins, ACLs, and the audit log on standard output.
  enabled: false
  # An existing Secret with the keys admin, metrics and stop-check. Empty: NAME-passwords.
  passwordsSecret: ""
  # Secrets with tls.crt, tls.key and ca.crt. Empty: NAME-ROLE-tls.
  tlsSecrets: { controller: "", broker: "", gateway: "" }
  # A ConfigMap with revocation lists in its key ca.crl: for services, and for an `external.listener` with client-auth.
  crlConfigMap: ""
  certManager:
    # cert-manager writes and renews those three Secrets.
    enabled: false
    # An issuer that allows URI names and provides ca.crt. Empty: a CA for this release alone.
    issuerRef: {}
  # Logins with the tokens of an identity provider; see docs/logins.md#tokens.
  oauth:
    # The table [oauth] of controllers and gateways, such as issuer, audience and jwks-url. Empty: no tokens.
    config: {}
    # An existing Secret with the provider's CAs in ca.crt. Empty: those of the system.
    caSecret: ""
    # For tokens of service accounts: read the keys from the API server, with a token of the pod's own account.
    # With `sso`, make Kubernetes one of the `providers` instead.
    keysFromKubernetes: false
    # Further providers by name, each with the settings of [provider.NAME], and perhaps caSecret or keysFromKubernetes.
    # Their users and groups have the prefix `NAME:`.
    providers: {}
  # Single sign-on for the console, with the provider of `oauth.config`; see docs/logins.md#single-sign-on.
  sso:
    # Empty: no single sign-on.
    clientId: ""
    # An existing Secret with the key client-secret. Empty: the client is public.
    existingSecret: ""
    # Where browsers open the console, each with a final slash.
    consoleUrls: []
    scopes: [profile, email]

# Admits only this release's pods, the peers below, and anyone on the ports of `external`. An empty list admits no one.
networkPolicy:
  enabled: false
  # Kafka clients inside Kubernetes, as in `from` of a NetworkPolicy. The default is every pod of the namespace.
  # With the built-in schema registry they also reach its port, 8090, which has the REST API and the console too.
  clients: [{ podSelector: {} }]
  # The same for REST, the console and metrics. Add your Prometheus.
  operators: [{ podSelector: {} }]

# The tier.
bucket:
  # s3://BUCKET, gs://BUCKET or az://CONTAINER@ACCOUNT, each with an optional /PREFIX. Empty: no tier.
  url: ""
  # For a server other than the public one of AWS, Google or Azure.
  endpoint: ""
  # Only for S3.
  region: ""
  # An existing Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY or
  # AZURE_STORAGE_ACCOUNT_KEY. Empty: the service account's cloud role.
  credentialsSecret: ""

traces:
  # An OTLP gRPC endpoint, such as http://collector.monitoring:4317. Empty: no traces.
  endpoint: ""
  sampleRatio: 0.01

monitoring:
  # For the Prometheus Operator, with the labels by which your Prometheus selects them.
  podMonitors: { enabled: false, labels: {}, interval: 15s }
  # Alerts and dashboards cover all clusters: enable them in one release only.
  alerts: { enabled: false, labels: {} }
  # ConfigMaps for the sidecar of Grafana's chart.
  dashboards: { enabled: false, labels: { grafana_dashboard: "1" } }
