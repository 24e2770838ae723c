# Scales the Deployment payments-worker with the work of the queue "payments". See docs/operations/kubernetes.md.
# The KEDA operator must trust the ca.crt of PhxQueue.
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: phxqueue
spec:
  secretTargetRef:
    - { parameter: token, name: phxqueue-keda, key: key }
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: payments-worker
spec:
  scaleTargetRef: { name: payments-worker }
  minReplicaCount: 0
  # Messages that a rate limit holds back count as deliverable, so the maximum matters.
  maxReplicaCount: 20
  pollingInterval: 10
  advanced:
    # Without a formula, the larger of the two counts would decide, and not their sum.
    scalingModifiers:
      formula: deliverable + in_flight
      metricType: AverageValue
      # The concurrency of one worker.
      target: "10"
  # KEDA calls from its own namespace, so the URLs name that of PhxQueue.
  triggers:
    - name: deliverable
      type: metrics-api
      authenticationRef: { name: phxqueue }
      metadata:
        url: https://phxqueue.default.svc:7400/v1/queues/payments/groups/default
        valueLocation: deliverable
        authMode: bearer
    - name: in_flight
      type: metrics-api
      authenticationRef: { name: phxqueue }
      metadata:
        url: https://phxqueue.default.svc:7400/v1/queues/payments/groups/default
        valueLocation: in_flight
        authMode: bearer
