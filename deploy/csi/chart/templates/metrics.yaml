{{- $metrics := .Values.metrics | default dict -}}
# The node pods are in the host's network, so their addresses are those of the servers.
apiVersion: v1
kind: Service
metadata:
  name: blockrepl-metrics
  namespace: {{ .Release.Namespace }}
  labels: {{ include "labels" "metrics" }}
spec:
  clusterIP: None
  # A server that is down must stay a target, or no alert fires.
  publishNotReadyAddresses: true
  selector: {{ include "labels" "node" }}
  ports:
    - {name: metrics, port: {{ $metrics.port | default 10812 }}}
{{- if $metrics.prometheusOperator }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: blockrepl
  namespace: {{ .Release.Namespace }}
  labels: {{ $metrics.labels | default dict | toJson }}
spec:
  selector:
    matchLabels: {{ include "labels" "metrics" }}
  endpoints:
    - port: metrics
      {{- if not $metrics.full }}
      params: {brief: ["1"]}
      {{- end }}
      # The alerts and the dashboard expect this job.
      relabelings: [{action: replace, targetLabel: job, replacement: blockrepl}]
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: blockrepl
  namespace: {{ .Release.Namespace }}
  labels: {{ $metrics.labels | default dict | toJson }}
spec:
  groups: {{ (.Files.Get "files/alerts.yaml" | fromYaml).groups | toYaml | nindent 4 }}
{{- end }}
