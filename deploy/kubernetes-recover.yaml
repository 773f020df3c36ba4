# Restores the newest backup into a new cluster on the volume of holdfast-0. Apply it only after
# all pods of the old cluster have terminated: see docs/operations/disaster-recovery.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  # The name and size must match the claim that the StatefulSet would create.
  name: data-holdfast-0
  labels: {app: holdfast}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: v1
kind: Pod
metadata:
  name: holdfast-recover
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: recover
      image: holdfast
      args:
        - recover
        - --yes
        - --data-dir=/data/node
        - --peers=holdfast-0=holdfast-0.holdfast:7400
        # Remove this line to recover from the data on the volume instead.
        - --from-backup=/backup
        # To restore and check large values, add the nodes' value store, and give this pod its credentials.
        # - --value-store=s3://acme-holdfast/values?region=eu-west-1
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: backup, mountPath: /backup, readOnly: true}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-holdfast-0}
    - name: backup
      persistentVolumeClaim: {claimName: holdfast-backup}
