# Backs up the cluster of flockmq.yml every six hours. See docs/backup.md.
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
              args: [ backup, /var/backups/flockmq, --keep, "8" ]
              env:
                - name: FLOCKMQ_API_URL
                  value: http://flockmq-api:8091
                - name: FLOCKMQ_API_TOKEN
                  valueFrom: { secretKeyRef: { name: flockmq, key: api-token } }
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
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: flockmq-backups }
            - name: tmp
              emptyDir: {}
