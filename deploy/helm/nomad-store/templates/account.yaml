{{- $labels := include "nomad.labels" . }}
# Lets a terminating pod read its StatefulSet's replica count, for `nomad leave --if-scaled-down`.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}
  labels: { {{ $labels }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}
  labels: { {{ $labels }} }
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames:
      {{- range include "nomad.groups" . | fromJsonArray }}
      - {{ $.Release.Name }}-{{ .name }}
      {{- end }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}
  labels: { {{ $labels }} }
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }} }
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }} }
