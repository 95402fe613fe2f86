{{- if .Release.IsInstall }}
{{- $labels := printf "app.kubernetes.io/name: nomad-init, app.kubernetes.io/instance: %q" .Release.Name }}
{{- $pod := printf "%s-%s-0" .Release.Name (first (include "nomad.groups" . | fromJsonArray)).name }}
# The network's first start. A pod cannot ask for it, because it would do so again after losing its volume.
# Not a hook: `helm install --wait` runs those only once the pods are ready.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-init
  labels: { {{ $labels }} }
spec:
  template:
    metadata:
      labels: { {{ $labels }} }
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- include "nomad.podSecurity" . | nindent 8 }}
      containers:
        - name: init
          image: {{ .Values.image | quote }}
          args: [init, --within, 10m]
          env:
            - name: NOMAD_URL
              value: http{{ if .Values.networkKeySecret }}s{{ end }}://{{ $pod }}.{{ .Release.Name }}:8080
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
      volumes:
        - {{ include "nomad.keyVolume" . }}
      {{- end }}
{{- end }}
