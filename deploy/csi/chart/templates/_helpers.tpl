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

{{- define "unprivileged" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{- define "requests" -}}
resources: {requests: {cpu: 10m, memory: 32Mi}}
{{- end }}
