apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
spec:
  # Selects the headless service, not the client one, so that nodes that are not ready are scraped too.
  selector:
    matchLabels: {app.kubernetes.io/name: nomad}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: DoesNotExist}
  endpoints:
    - {port: rest, path: /metrics, interval: 15s}
