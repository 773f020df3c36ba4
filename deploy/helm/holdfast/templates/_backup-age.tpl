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

{{/* Counts the values that a .field of a cron expression selects from 0 to .last. */}}
{{- define "holdfast.cronValues" }}
{{- $values := list }}
{{- range replace "*" (print "0-" .last) .field | splitList "," }}
{{- $first := regexFind `^\d+` . }}
{{- $last := regexFind `-\d+` . | trimPrefix "-" | default (ternary $.last $first (contains "/" .)) }}
{{- $step := regexFind `/\d+` . | trimPrefix "/" | default "1" }}
{{- $values = concat $values (untilStep (atoi $first) (atoi $last | add1 | int) (atoi $step)) }}
{{- end }}
{{- uniq $values | len }}
{{- end }}

{{/*
The hours in which .schedule saves .keep backups, or empty if Kubernetes has to judge the schedule.
A list or range of days counts as every day, so the result may be too low, but never too high.
*/}}
{{- define "holdfast.backupHours" }}
{{- $macros := dict "@hourly" "0 * * * *" "@daily" "0 0 * * *" "@midnight" "0 0 * * *" "@weekly" "0 0 * * 0" "@monthly" "0 0 1 * *" }}
{{- $fields := regexFindAll `\S+` (get $macros .schedule | default .schedule | replace "?" "*") -1 }}
{{- if eq (len $fields) 5 }}
{{- $minutes := include "holdfast.cronValues" (dict "field" (index $fields 0) "last" "59") }}
{{- $hours := include "holdfast.cronValues" (dict "field" (index $fields 1) "last" "23") }}
{{- $days := slice $fields 2 | join " " }}
{{- $daysApart := regexMatch `^\* \* \w+$` $days | ternary 7 (regexMatch `^\d+ \* \*$` $days | ternary 28 1) }}
{{- if mul $minutes $hours }}
{{- divf (mul .keep $daysApart 24) (mul $minutes $hours) | ceil | int }}
{{- end }}
{{- end }}
{{- end }}
