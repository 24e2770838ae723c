apiVersion: v2
name: phxqueue
description: A replicated message queue, as one node or a cluster, with TLS and API keys
type: application
version: 0.8.0
appVersion: "0.8.0"
# The disruption budget needs unhealthyPodEvictionPolicy.
kubeVersion: ">=1.27.0-0"
