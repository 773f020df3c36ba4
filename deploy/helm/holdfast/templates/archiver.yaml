{{- if .Values.archiver.enabled -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: holdfast-archiver
spec:
  replicas: {{ .Values.archiver.replicas }}
  selector:
    matchLabels: {app: holdfast-archiver}
  template:
    metadata:
      # With the nodes' label, these pods would join their Service and disruption budget.
      labels: {app: holdfast-archiver}
    spec:
      {{- include "holdfast.pod" . | nindent 6 }}
      containers:
        - name: archiver
          {{- include "holdfast.container" . | nindent 10 }}
          args:
            - archive
            - run
            {{- range .Values.archiver.args }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- include "holdfast.clientEnv" (dict "nodes" .Values.nodes "identity" .Values.archiver.identity) | nindent 12 }}
            - {name: HOLDFAST_LOG_FORMAT, value: json}
            - name: HOLDFAST_ARCHIVE_URL
              valueFrom:
                secretKeyRef: {name: {{ quote .Values.archiver.databaseSecret }}, key: url}
          resources: {{ toJson .Values.archiver.resources }}
          volumeMounts:
            - {name: certs, mountPath: /certs, readOnly: true}
            - {name: database, mountPath: /database, readOnly: true}
      volumes:
        - name: certs
          secret: {secretName: holdfast-{{ .Values.archiver.identity }}, defaultMode: 0440}
        - name: database
          secret: {secretName: {{ quote .Values.archiver.databaseSecret }}, defaultMode: 0440}
{{- end }}
