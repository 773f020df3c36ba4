{{- /* A backup that outlives what its jobs need shows the loss only when it is restored. */}}
{{- with include "holdfast.backupHours" .Values.backup }}
{{- with include "holdfast.shortGrace" (dict "values" $.Values "hours" (atoi .)) }}
{{- fail . }}
{{- end }}
{{- end }}
