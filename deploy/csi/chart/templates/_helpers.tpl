{{- define "driver" -}}
csi.blockrepl.github.io
{{- end }}

{{- define "labels" -}}
{app.kubernetes.io/name: blockrepl-csi, app.kubernetes.io/component: {{ . }}}
{{- end }}

{{/* A server's address as a container sees it. The mount is the whole of /run, because systemd
replaces /run/blockrepl at each restart of the server. */}}
{{- define "address" -}}
{{- if and (hasPrefix "unix:" .) (not (hasPrefix "unix:/run/" .)) }}
{{- fail (printf "address %s: a unix socket must be below /run" .) }}
{{- end }}
{{- replace "unix:/run/" "unix:/host/run/" . }}
{{- end }}

{{- define "admin" -}}
{{- if eq .Values.admin "auto" -}}
unix:/host/run/blockrepl/admin.sock,127.0.0.1:10811
{{- else }}
{{- include "address" .Values.admin }}
{{- end }}
{{- end }}

{{/* The probes of the driver on a port. It is ready while the node's server answers; a restart would not help with that. */}}
{{- define "probes" -}}
startupProbe: {httpGet: {host: 127.0.0.1, port: {{ . }}, path: /healthz}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150}
livenessProbe: {httpGet: {host: 127.0.0.1, port: {{ . }}, path: /healthz}, periodSeconds: 20, timeoutSeconds: 10, failureThreshold: 5}
readinessProbe: {httpGet: {host: 127.0.0.1, port: {{ . }}, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5}
{{- end }}

{{/* A pod on a Windows node would never start, and hold every upgrade up. */}}
{{- define "nodeSelector" -}}
{{- merge dict (.Values.nodeSelector | default dict) (dict "kubernetes.io/os" "linux") | toJson }}
{{- end }}

{{/* A value as it was typed. YAML reads off as false, and Helm reads every number as a float. */}}
{{- define "typed" -}}
{{- if and (kindIs "bool" .) (not .) }}"off"
{{- else if and (kindIs "float64" .) (eq (floor .) .) }}{{ quote (int64 .) }}
{{- else }}{{ quote . }}
{{- end }}
{{- end }}

{{/* The guards' namespace, or nothing. With --reuse-values, a release of 0.3.0 lacks these values. */}}
{{- define "guards" -}}
{{- if ne (toString (.Values.drainGuard).enabled) "false" }}{{ (.Values.drainGuard).namespace | default "blockrepl-guards" }}{{ end }}
{{- end }}

{{/* The namespace of the shares' Services, or nothing. With --reuse-values, a release of 0.4.0 lacks these values. */}}
{{- define "shares" -}}
{{- if ne (toString (.Values.shares).enabled) "false" }}{{ (.Values.shares).namespace | default "blockrepl-shares" }}{{ end }}
{{- end }}

{{/* The values of snapshotMetadata, as JSON. With --reuse-values, a release of 0.4.0 lacks their defaults. */}}
{{- define "snapshotMetadata" -}}
{{- $image := (.Values.sidecars).snapshotMetadata | default "registry.k8s.io/sig-storage/csi-snapshot-metadata:v1.1.0" }}
{{- if not (kindIs "map" (.Values.snapshotMetadata | default dict)) }}
{{- fail "snapshotMetadata is a table: set snapshotMetadata.enabled=true" }}
{{- end }}
{{- merge dict (.Values.snapshotMetadata | default dict) (dict "port" 10816 "probePort" 10817 "image" $image) | toJson }}
{{- end }}

{{- define "unprivileged" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{- define "requests" -}}
resources: {requests: {cpu: 10m, memory: 32Mi}}
{{- end }}

{{/* Not empty if the chart runs the servers. A release whose nodes have their own must never get a second, empty cluster. */}}
{{- define "runsServers" -}}
{{- $enabled := toString (.Values.servers).enabled }}
{{- $usual := and (eq .Values.admin "auto") (eq .Values.nbd "unix:/run/blockrepl/nbd.sock") }}
{{- if eq $enabled "true" }}
{{- if not $usual }}
{{- fail "servers.enabled=true needs admin=auto and nbd=unix:/run/blockrepl/nbd.sock" }}
{{- end }}
{{- "yes" }}
{{- else if eq $enabled "auto" }}
{{- $driver := lookup "apps/v1" "DaemonSet" .Release.Namespace "blockrepl-csi-node" }}
{{- /* An upgrade must bring back a DaemonSet that was deleted, or that a failed installation has not created. */}}
{{- $servers := or (lookup "apps/v1" "DaemonSet" .Release.Namespace "blockrepl-server") (lookup "v1" "ServiceAccount" .Release.Namespace "blockrepl-server") }}
{{- if and $servers (not $usual) }}
{{- fail "the chart runs the servers of this release: leave admin and nbd alone, or set servers.enabled=false to stop them" }}
{{- end }}
{{- if and $usual (or $servers (not $driver)) }}yes{{ end }}
{{- else if not (has $enabled (list "false" "<nil>")) }}
{{- fail (printf "servers.enabled=%s: want auto, true or false" $enabled) }}
{{- end }}
{{- end }}
