{{- with .Values.archiver }}
{{- if .enabled -}}
{{- include "holdfast.databaseClient" (dict "root" $ "settings" .
  "name" "holdfast-archiver" "labels" (dict "app" "holdfast-archiver") "container" "archiver"
  "command" (list "archive" "run") "variable" "HOLDFAST_ARCHIVE_URL" "identity" .identity) }}
{{- end }}
{{- end }}
