{{- if (.Values.ingress).host }}
{{- $ingress := .Values.ingress }}
{{- /* The access log is off, because a tracker's URL may have its token. */}}
{{- $annotations := dict
  "nginx.ingress.kubernetes.io/backend-protocol" (ternary "HTTP" "HTTPS" (empty .Values.networkKeySecret))
  "nginx.ingress.kubernetes.io/enable-access-log" "false"
  "nginx.ingress.kubernetes.io/proxy-body-size" "0"
  "nginx.ingress.kubernetes.io/proxy-read-timeout" "120"
}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ .Release.Name }}
  labels: { {{ include "nomad.labels" . }} }
  annotations: {{ mergeOverwrite $annotations ($ingress.annotations | default dict) | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls: [{hosts: [{{ quote $ingress.host }}], secretName: {{ quote . }} }]
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          - path: {{ $ingress.path | default "/" }}
            pathType: Prefix
            backend: {service: {name: {{ .Release.Name }}-client, port: {name: rest} } }
{{- end }}
