# Generated from docs/reference/configuration.md by make manifests. Do not edit.
# The variables that are fixed at bootstrap, with their defaults.
KAI_CLUSTER: 'kai'
KAI_QUORUM: '3:2:2'
KAI_PARTITIONS: '1024'
KAI_VNODES: '128'
