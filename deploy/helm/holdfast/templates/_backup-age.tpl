{{/* Says what is wrong if a grace period in .values does not cover backups of .hours, or is empty. */}}
{{- define "holdfast.shortGrace" }}
{{- $graces := list }}
{{- if or .values.valueStore.url .values.valueStore.claim }}
{{- $graces = append $graces (dict "of" "their large values" "setting" "valueStore.grace" "period" .values.valueStore.grace) }}
{{- end }}
{{- range $name, $own := .values.outboxes }}
{{- $setting := ternary (printf "outboxes.%s.stepGrace" $name) "relay.stepGrace" (hasKey $own "stepGrace") }}
{{- $graces = append $graces (dict "of" "the results of SQL steps" "setting" $setting "period" (default $.values.relay.stepGrace $own.stepGrace)) }}
{{- end }}
{{- $problems := list }}
{{- range $graces }}
{{- $graceSeconds := toDate "2006 MST" "1970 UTC" | mustDateModify .period | unixEpoch | int64 }}
{{- if le $graceSeconds (mul $.hours 3600) }}
{{- $problems = append $problems (printf "backups would outlive %s: raise %s above %dh, or lower backup.keep" .of .setting $.hours) }}
{{- end }}
{{- end }}
{{- uniq $problems | join "; " }}
{{- end }}

{{/*
The same for a schedule that runs several times an hour. This is only a warning, because released
charts accept such values, and an upgrade must not fail.
*/}}
{{- define "holdfast.backupWarning" }}
{{- $minutes := list }}
{{- if regexMatch `^((\*|\d\d?(-\d\d?)?)(/\d\d?)?[, ])+\* \* \* \*$` .Values.backup.schedule }}
{{- range trimSuffix " * * * *" .Values.backup.schedule | replace "*" "0-59" | splitList "," }}
{{- $first := regexFind `^\d+` . }}
{{- $last := regexFind `-\d+` . | trimPrefix "-" | default (ternary "59" $first (contains "/" .)) }}
{{- $step := regexFind `/\d+` . | trimPrefix "/" | default "1" }}
{{- $minutes = concat $minutes (untilStep (atoi $first) (atoi $last | add1 | int) (atoi $step)) }}
{{- end }}
{{- end }}
{{- if $minutes }}
{{- $hours := divf .Values.backup.keep (uniq $minutes | len) | ceil | int }}
{{- include "holdfast.shortGrace" (dict "values" .Values "hours" $hours) }}
{{- end }}
{{- end }}
