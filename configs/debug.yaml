# A node for debugging: verbose log, a larger trace ring, actor kills and captures allowed, and traces exported to a
# local collector.

log:
  level: info,nomad=debug
  format: text

trace:
  records: 200000

debug:
  allowKill: true
  allowCapture: true

otlp:
  endpoint: http://127.0.0.1:4317
