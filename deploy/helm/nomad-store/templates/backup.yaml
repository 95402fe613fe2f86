{{- if .Values.backup.enabled }}
{{- /* Not the nodes' labels, by which the services select. */}}
{{- $labels := printf "app.kubernetes.io/name: nomad-backup, app.kubernetes.io/instance: %q" .Release.Name }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-backup
  labels: { {{ $labels }} }
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "nomad.claim" .Values.backup.storage | nindent 2 }}
{{- if ne (dig "status" "phase" "" (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print .Release.Name "-backup"))) "Bound" }}
---
# Most storage classes bind a claim only once a pod mounts it, and `helm install --wait` waits for that.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed, so other values need another one.
  name: {{ .Release.Name }}-claim-{{ print .Chart.Version (toJson .Values) | sha256sum | trunc 6 }}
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
        - name: claim
          image: {{ .Values.image | quote }}
          args: [--version]
          resources:
            requests: {cpu: 1m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext: {{ include "nomad.containerSecurity" . }}
          volumeMounts:
            - {name: backup, mountPath: /backup}
      volumes:
        - {name: backup, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backup}}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: { {{ $labels }} }
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ int .Values.backup.deadlineSeconds }}
      template:
        metadata:
          labels: { {{ $labels }} }
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext: {{- include "nomad.podSecurity" . | nindent 12 }}
          initContainers:
            - name: shell
              image: {{ .Values.backup.shellImage | quote }}
              command: [/bin/busybox, sh, -c, cp /bin/busybox /tools/ && /tools/busybox --install -s /tools]
              securityContext: {{ include "nomad.containerSecurity" . }}
              volumeMounts:
                - {name: tools, mountPath: /tools}
          containers:
            - name: backup
              image: {{ .Values.image | quote }}
              # Older snapshots are deleted only after a new one is complete, and chains only as a whole.
              command:
                - /tools/sh
                - -c
                - |
                  set -eu -o pipefail
                  umask 077
                  cd /backup
                  count() { if [ -d "$1" ]; then find "$1" -maxdepth 1 -name '[0-9][0-9][0-9]' | wc -l; else echo 1; fi; }
                  {{- if eq (int .Values.backup.chainLength) 0 }}
                  nomad snapshot | gzip > incomplete
                  sync incomplete
                  mv incomplete "`date -u +%Y%m%dT%H%M%SZ`.snapshot.gz"
                  {{- else }}
                  chain=`find . -maxdepth 1 -name '*.chain' | sort | tail -n 1`
                  if [ -z "$chain" ] || [ `count "$chain"` -ge {{ int .Values.backup.chainLength }} ]; then
                    chain=`date -u +%Y%m%dT%H%M%SZ`.chain
                  fi
                  nomad snapshot --chain "$chain" || {
                    # The chain may be damaged, so the next attempt starts another. An outage has the exit code 4.
                    if [ $? -eq 1 ] && [ -d "$chain/001" ]; then mkdir "`date -u +%Y%m%dT%H%M%SZ`.chain"; fi
                    exit 1
                  }
                  {{- end }}
                  kept=0
                  find . -maxdepth 1 -name '*.chain' -o -name '*.snapshot.gz' | sort -r | while read -r name; do
                    if [ $kept -ge {{ int .Values.backup.keep }} ]; then rm -r "$name"; else let kept+=`count "$name"` 1; fi
                  done
              env:
                - {name: PATH, value: "/usr/bin:/tools"}
                - name: NOMAD_URL
                  value: http{{ if .Values.networkKeySecret }}s{{ end }}://{{ .Release.Name }}-client:8080
                {{- if .Values.networkKeySecret }}
                - {name: SECURITY_NETWORKKEY, value: /etc/nomad/secrets/network.key}
                {{- end }}
              resources:
                requests: {cpu: 100m, memory: 64Mi}
                limits: {memory: 1Gi}
              securityContext: {{ include "nomad.containerSecurity" . }}
              volumeMounts:
                - {name: tools, mountPath: /tools, readOnly: true}
                - {name: backup, mountPath: /backup}
                {{- if .Values.networkKeySecret }}
                - {name: network-key, mountPath: /etc/nomad/secrets, readOnly: true}
                {{- end }}
          volumes:
            - {name: tools, emptyDir: {sizeLimit: 16Mi}}
            - {name: backup, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backup}}
            {{- if .Values.networkKeySecret }}
            - {{ include "nomad.keyVolume" . }}
            {{- end }}
{{- end }}
