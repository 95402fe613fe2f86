{{- $labels := include "nomad.labels" . }}
# Headless service for discovery. It includes pods that are not ready: readiness needs a group first.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: { {{ $labels }} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{ $labels }} }
  ports:
    - {name: rest, port: 8080}
    - {name: peer, port: 6731}
    - {name: storage, port: 6735}
    - {name: overlay, port: 4001}
---
# For clients: any node that is ready, of any group.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-client
  labels: { {{ $labels }}, app.kubernetes.io/component: client }
spec:
  # An object's live moves, and the retries of a fast write, must reach one node.
  sessionAffinity: {{ .Values.sessionAffinity | default "ClientIP" }}
  selector: { {{ $labels }} }
  ports:
    - {name: rest, port: 8080}
    - {name: storage, port: 6735}
---
# Nodes reach each other on every port; other pods of this namespace reach only the client ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: { {{ $labels }} }
spec:
  podSelector:
    matchLabels: { {{ $labels }} }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { {{ $labels }} }
    - from:
        - podSelector: {}
        {{- range .Values.allowedClients }}
        - {{ toJson . }}
        {{- end }}
      ports: [{port: rest}, {port: storage}]
    {{- if (.Values.ingress).host }}
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ .Values.ingress.controllerNamespace | default "ingress-nginx" | quote }} }
      ports: [{port: rest}]
    {{- end }}
