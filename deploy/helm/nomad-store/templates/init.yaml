{{- define "nomad.initLabels" -}}
app.kubernetes.io/name: nomad-init, app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "nomad.initPod" -}}
{{- $name := printf "%s-init" .Release.Name }}
{{- $group := first (include "nomad.groups" . | fromJsonArray) }}
{{- $url := printf "%s://%s-%s-%%d.%s:8080" (ternary "https" "http" (not (empty .Values.networkKeySecret))) .Release.Name $group.name .Release.Name -}}
metadata:
  labels: { {{ include "nomad.initLabels" . }} }
spec:
  restartPolicy: OnFailure
  serviceAccountName: {{ $name }}
  enableServiceLinks: false
  securityContext: {{- include "nomad.podSecurity" . | nindent 4 }}
  initContainers:
    - name: init
      image: {{ .Values.image | quote }}
      # A corrected image reaches the last pod first, and pod 0 only once the others are ready.
      args: [init, --within, 10m, --fallback, {{ printf $url (max 0 (sub (int $group.replicas) 1)) | quote }}]
      env:
        - {name: NOMAD_URL, value: {{ printf $url 0 | quote }} }
        - name: NOMAD_FOUNDED
          valueFrom: {configMapKeyRef: {name: {{ $name }}, key: founded, optional: true} }
        {{- if .Values.networkKeySecret }}
        - {name: SECURITY_NETWORKKEY, value: /etc/nomad/secrets/network.key}
        {{- end }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 128Mi}
      securityContext: {{ include "nomad.containerSecurity" . }}
      {{- if .Values.networkKeySecret }}
      volumeMounts:
        - {name: network-key, mountPath: /etc/nomad/secrets, readOnly: true}
      {{- end }}
  containers:
    - name: record
      image: {{ .Values.kubectlImage | quote }}
      command: [/bin/kubectl, patch, configmap, {{ $name }}, --type=merge, '--patch={"data":{"founded":"true"}}']
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 128Mi}
      securityContext: {{ include "nomad.containerSecurity" . }}
  {{- if .Values.networkKeySecret }}
  volumes:
    - {{ include "nomad.keyVolume" . }}
  {{- end }}
{{- end }}

{{- $name := printf "%s-init" .Release.Name }}
{{- $labels := include "nomad.initLabels" . }}
{{- $pod := include "nomad.initPod" . }}
# The network's first start. A pod cannot ask for it, because it would do so again after losing its volume.
# Not a hook: `helm install --wait` runs those only once the pods are ready.
# A Job's template cannot change, so each template has a Job of its own. Only the first one to succeed founds the network.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name | trunc 54 | trimSuffix "-" }}-{{ sha256sum $pod | trunc 8 }}
  labels: { {{ $labels }} }
spec:
  backoffLimit: 1000
  template: {{- $pod | nindent 4 }}
---
# That Job adds the key `founded`, which upgrades leave alone.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: { {{ $labels }} }
data:
  purpose: The key `founded` keeps later jobs from starting another network.
  {{- /* A release without this ConfigMap has had its job at its installation. */}}
  {{- $record := lookup "v1" "ConfigMap" .Release.Namespace $name }}
  {{- if or (and .Release.IsUpgrade (not $record)) (dig "data" "founded" "" $record) }}
  founded: "true"
  {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: { {{ $labels }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: { {{ $labels }} }
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: { {{ $labels }} }
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - {kind: ServiceAccount, name: {{ $name }} }
