# Generated from the Helm chart by make manifests. Edit only your own copy.
# Restores from KAI_BACKUP_URL into the running cluster: see README.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: kai-restore
  labels: { app.kubernetes.io/name: kai-restore }
spec:
  backoffLimit: 2 # an interrupted restore can be repeated
  podFailurePolicy:
    rules:
      - action: FailJob # invalid usage, or a restore that needs a flag to confirm it
        onExitCodes: { operator: In, values: [2] }
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # With the nodes' label, the Services would send clients here. The NetworkPolicy admits this one.
      labels: { app.kubernetes.io/name: kai-restore }
    spec:
      restartPolicy: Never
      serviceAccountName: kai
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: restore
          # Add a snapshot name or --time, and filters such as --prefix=user: and --missing.
          args:
            - backup
            - restore
            - --admin=kai-0.kai-nodes:11214
            - --dry-run
          image: "kai:dev"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          envFrom:
            - configMapRef: { name: kai }
            - secretRef: { name: "kai", optional: true }
          env:
            - name: KAI_ADVERTISE
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 2Gi }
