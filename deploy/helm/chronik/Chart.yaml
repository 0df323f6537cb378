apiVersion: v2
name: chronik
description: A streaming platform that Kafka clients use unchanged
type: application
version: 0.6.0
appVersion: 0.6.0
# For the start ordinal of StatefulSets, the label pod-index, and the sleep action of preStop.
kubeVersion: ">=1.30.0-0"
