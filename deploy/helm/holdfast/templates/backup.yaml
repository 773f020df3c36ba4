apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: holdfast-backup
  # "helm uninstall" must not delete the backups.
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: {{ .Values.backup.storage }}}
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: holdfast-backup
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ .Values.backup.deadlineSeconds | default 3000 | int }}
      template:
        metadata:
          labels: {app: holdfast-backup}
        spec:
          restartPolicy: Never
          {{- include "holdfast.pod" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "holdfast.container" . | nindent 14 }}
              args: [backup, save, /backup, --keep, {{ int .Values.backup.keep | quote }}]
              env:
                {{- include "holdfast.clientEnv" (dict "nodes" .Values.nodes "identity" .Values.backup.identity) | nindent 16 }}
              volumeMounts:
                - {name: backup, mountPath: /backup}
                - {name: certs, mountPath: /certs, readOnly: true}
          volumes:
            - name: backup
              persistentVolumeClaim: {claimName: holdfast-backup}
            - name: certs
              secret: {secretName: holdfast-{{ .Values.backup.identity }}, defaultMode: 0440}
