{{/* The labels of the nodes, and of what belongs to them, as the entries of a flow mapping. */}}
{{- define "nomad.labels" -}}
app.kubernetes.io/name: nomad, app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "nomad.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "nomad.containerSecurity" -}}
{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* Mode 0440: a pod reads the key through its fsGroup. */}}
{{- define "nomad.keyVolume" -}}
{name: network-key, secret: {secretName: {{ .Values.networkKeySecret | quote }}, defaultMode: 288}}
{{- end }}

{{/* The specification of a volume claim, from a `storage` value. */}}
{{- define "nomad.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests: {storage: {{ .size | quote }} }
{{- with .className }}
storageClassName: {{ . | quote }}
{{- end }}
{{- end }}

{{/* The groups, as JSON. */}}
{{- define "nomad.groups" -}}
{{- $numbered := list }}
{{- range until (int .Values.groupCount) }}
{{- $numbered = append $numbered (dict "name" (printf "g%d" .) "replicas" $.Values.groupSize) }}
{{- end }}
{{- toJson ($numbered | default .Values.groups) }}
{{- end }}
