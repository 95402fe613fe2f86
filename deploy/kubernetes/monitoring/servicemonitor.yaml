apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
spec:
  # Selects only the service `nomad`, which includes the nodes that are not ready.
  selector:
    matchLabels: {app.kubernetes.io/name: nomad}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: DoesNotExist}
  endpoints:
    - {port: rest, path: /metrics, interval: 15s}
