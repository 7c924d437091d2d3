# An idle pod for `kubectl exec`, with the volume of backup.yml. See docs/repair/disaster-recovery.md.
# For `flockmq check`, `salvage` and `recover`, uncomment the three lines of the volume `data`, and name the node's claim.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: flockmq-maintenance
  labels: { app.kubernetes.io/name: flockmq-maintenance }
spec:
  replicas: 1
  # Only one machine at a time can mount its volumes.
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: flockmq-maintenance }
  template:
    metadata:
      labels: { app.kubernetes.io/name: flockmq-maintenance }
    spec:
      # As process 1, `sleep` ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: flockmq
          image: flockmq:0.8.0
          command: [ sleep, infinity ]
          env:
            - name: FLOCKMQ_API_URL
              value: https://flockmq-api:8091
            - { name: FLOCKMQ_API_TOKEN_FILE, value: /etc/flockmq/init/api-token }
          resources:
            requests: { cpu: 100m, memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ ALL ] }
          volumeMounts:
            - { name: backups, mountPath: /var/backups/flockmq }
            - { name: tmp, mountPath: /tmp }
            #- { name: data, mountPath: /var/lib/flockmq }
            - { name: api, mountPath: /etc/flockmq/api, readOnly: true }
            - { name: token, mountPath: /etc/flockmq/init, readOnly: true }
      volumes:
        - name: backups
          persistentVolumeClaim: { claimName: flockmq-backups }
        - name: tmp
          emptyDir: {}
        #- name: data
        #  persistentVolumeClaim: { claimName: data-flockmq-0 }
        - name: api
          secret: { secretName: flockmq-init, items: [ { key: tls-cert.pem, path: tls.crt } ] }
        - name: token
          secret: { secretName: flockmq-init, items: [ { key: api-token, path: api-token } ] }
---
# `flockmq recover` connects to the other nodes' gossip port, to refuse a range that still has a quorum.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: flockmq-maintenance
  labels: { app.kubernetes.io/name: flockmq-maintenance }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: flockmq }
  policyTypes: [ Ingress ]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: flockmq-maintenance }
      ports:
        - { port: 7946, protocol: TCP }
