# The chart's defaults, fitted to three small nodes.
image: { tag: first, pullPolicy: Never }
controller:
  # The volumes are folders of the checkout, on any file system.
  env: [{ name: CHRONIK_ALLOW_VOLATILE_DATA, value: "true" }]
  antiAffinity: soft
  stopCheckSeconds: 20
  storage: { size: 1Gi }
  resources: { requests: { cpu: 300m, memory: 256Mi }, limits: { memory: 256Mi } }
  config:
    topic-defaults: { consumer-offsets-partition-count: 3 }
    balancer: { interval-ms: 1000, settle-ms: 3000 }
broker:
  env: [{ name: CHRONIK_ALLOW_VOLATILE_DATA, value: "true" }]
  antiAffinity: soft
  stopCheckSeconds: 20
  storage: { size: 1Gi }
  resources: { requests: { cpu: 300m, memory: 512Mi }, limits: { memory: 512Mi } }
  config:
    log: { retention-check-interval-ms: 1000, raft-keep-bytes: 1048576 }
    storage: { wal-file-size-bytes: 8388608 }
    consumer-groups: { initial-rebalance-delay-ms: 0 }
gateway:
  resources: { requests: { cpu: 300m, memory: 256Mi }, limits: { memory: 256Mi } }
