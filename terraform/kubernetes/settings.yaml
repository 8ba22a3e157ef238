# Generated from the Helm chart by make manifests. Edit only your own copy.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kai
  labels: { app.kubernetes.io/name: kai }
  # With KAI_BACKUP_URL, the cloud's annotation for workload identity goes here.
automountServiceAccountToken: false
---
# Settings of all nodes: see docs/reference/configuration.md.
# The cluster secret, the admin tokens and KAI_BACKUP_KEY belong in the Secret: see README.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kai
  labels: { app.kubernetes.io/name: kai }
data:
  # The number of pods at installation. Only a bootstrap and a resume wait for that many.
  KAI_BOOTSTRAP_EXPECT: "3"
  KAI_CLUSTER: kai
  KAI_CLUSTER_TLS_MODE: require
  KAI_DISCOVERY: dns:kai-nodes:11213
  KAI_DRAIN_TIMEOUT: 0s
  KAI_MEMORY_LIMIT: 2GiB
  KAI_QUORUM: "3:2:2"
  KAI_REPLACE_AFTER: 15m
