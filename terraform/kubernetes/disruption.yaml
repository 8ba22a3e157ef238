# Generated from the Helm chart by make manifests. Edit only your own copy.
# Drained machines and ./rollout stop one node at a time: two of three replicas are a quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kai
  labels: { app.kubernetes.io/name: kai }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: kai }
