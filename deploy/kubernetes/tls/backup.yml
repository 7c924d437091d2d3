# Backs up the cluster of flockmq.yml every six hours. See docs/operations/backup.md.
# Deleting this claim deletes the backups, so do not use `kubectl delete -f` on this file.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: flockmq-backups
  labels: { app.kubernetes.io/name: flockmq-backup }
spec:
  # Prefer a storageClassName whose volumes cannot be lost with the cluster. It needs space for one more backup than --keep.
  accessModes: [ ReadWriteOnce ]
  resources:
    requests: { storage: 100Gi }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: flockmq-backup
  labels: { app.kubernetes.io/name: flockmq-backup }
spec:
  schedule: "17 */6 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 5
      # A job that hangs would block all later ones.
      activeDeadlineSeconds: 18000
      template:
        metadata:
          labels: { app.kubernetes.io/name: flockmq-backup }
        spec:
          restartPolicy: Never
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
              args: [ backup, /var/backups/flockmq, --keep, "8", --ca, /etc/flockmq/api/tls.crt ]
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
                - { name: api, mountPath: /etc/flockmq/api, readOnly: true }
                - { name: token, mountPath: /etc/flockmq/init, readOnly: true }
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: flockmq-backups }
            - name: tmp
              emptyDir: {}
            - name: api
              secret: { secretName: flockmq-init, items: [ { key: tls-cert.pem, path: tls.crt } ] }
            - name: token
              secret: { secretName: flockmq-init, items: [ { key: api-token, path: api-token } ] }
