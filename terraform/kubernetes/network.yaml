# Generated from the Helm chart by make manifests. Edit only your own copy.
# Clients reach the memcache port, nodes reach each other, and jobs and Prometheus reach the admin port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kai
  labels: { app.kubernetes.io/name: kai }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: kai }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {}
      ports:
        - { protocol: TCP, port: 11211 }
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: kai }
      ports:
        - { protocol: TCP, port: 11212 }
        - { protocol: TCP, port: 11213 }
        - { protocol: UDP, port: 11213 }
        - { protocol: TCP, port: 11214 }
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: kai-restore }
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: "monitoring" }
      ports:
        - { protocol: TCP, port: 11214 }
