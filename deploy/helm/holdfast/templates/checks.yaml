{{- /* A backup that outlives what its jobs need shows the loss only when it is restored. */}}
{{- $hoursApart := dict `^(\d+ \* \* \* \*|@hourly)$` 1 `^(\d+ \d+ \* \* \*|@daily)$` 24 `^(\d+ \d+ \* \* \w+|@weekly)$` 168 }}
{{- range $schedule, $hours := $hoursApart }}
{{- if regexMatch $schedule $.Values.backup.schedule }}
{{- with include "holdfast.shortGrace" (dict "values" $.Values "hours" (mul $hours $.Values.backup.keep)) }}
{{- fail . }}
{{- end }}
{{- end }}
{{- end }}
