# Begins a new cluster with the newest backup, on the volume of holdfast-0. Only after
# all pods of the old one have ended: docs/operations/install.md has the steps.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  # As the StatefulSet names and makes it: give it the same size.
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
        # Without this line it begins with what is on the volume.
        - --from-backup=/backup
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
