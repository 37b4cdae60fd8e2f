{{- if and ((.Values.servers).archive).url (not (include "runsServers" .)) }}
{{- fail "servers.archive has no effect, because the servers are from packages: give them an [archive] table, and remove the value" }}
{{- end }}
{{- if include "runsServers" . }}
{{- $servers := .Values.servers }}
{{- if not (hasKey $servers "dataPath") }}
{{- fail "this release was installed without the values under servers: use --reset-then-reuse-values in place of --reuse-values" }}
{{- end }}
{{- $path := clean $servers.dataPath }}
{{- if or (not (isAbs $path)) (eq $path "/") }}
{{- fail (printf "servers.dataPath=%s: want the absolute path of a directory for blockrepl alone" $path) }}
{{- end }}
{{- $registry := lookup "v1" "ConfigMap" .Release.Namespace "blockrepl-servers" }}
{{- $before := dig "metadata" "annotations" "blockrepl.github.io/data-path" $path $registry }}
{{- if ne $before $path }}
{{- fail (printf "the data is in %s on each node, and the servers would start empty in %s: set servers.dataPath=%[1]s" $before $path) }}
{{- end }}
{{- $cluster := toString ($servers.cluster | default "kubernetes") }}
{{- $named := dig "metadata" "annotations" "blockrepl.github.io/cluster" (ternary $cluster "kubernetes" (empty $registry)) $registry }}
{{- if ne $named $cluster }}
{{- fail (printf "the servers' data belongs to the cluster %s, whose name cannot change: set servers.cluster=%[1]s" $named) }}
{{- end }}
{{- $probe := (.Values.probePorts).server | default 10815 }}
{{- $settings := $servers.settings | default "" }}
{{- if and (.Values.metrics).prometheusOperator (not (regexMatch `(?m)^\s*metrics_from\s*=` $settings)) }}
{{- fail `metrics.prometheusOperator is set, but the servers would refuse Prometheus: name its network in servers.settings, as in metrics_from = ["10.244.0.0/16"]` }}
{{- end }}
{{- $archive := $servers.archive | default dict }}
{{- $secret := $archive.secret | default "blockrepl-archive" }}
{{- $encrypts := and $archive.url (ne (toString $archive.encrypt) "false") }}
{{- $credentials := list }}
{{- with $archive.url }}
{{- if regexMatch `(?m)^\s*(\[\s*archive\s*\]|archive\s*[.=])` $settings }}
{{- fail "servers.archive.url is set, and servers.settings has [archive] too: remove that table" }}
{{- end }}
{{- if not (regexMatch "^(s3://[^/]|file:///)" .) }}
{{- fail (printf "servers.archive.url=%s: want s3://BUCKET/PREFIX or file:///PATH" .) }}
{{- end }}
{{- if and (hasPrefix "s3:" .) (not (regexMatch "[?&]credentials=" .)) }}
{{- $credentials = list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
{{- end }}
{{- /* A Secret that is missing may come with this release. Until then the pods' events name it. */}}
{{- with lookup "v1" "Secret" $.Release.Namespace $secret }}
{{- $data := .data | default dict }}
{{- range ternary (append $credentials "key") $credentials (not (empty $encrypts)) }}
{{- if not (get $data .) }}
{{- fail (printf "the Secret %s lacks %q, without which the servers cannot start: add it, as docs/kubernetes/kubernetes-backups.md shows" $secret .) }}
{{- end }}
{{- end }}
{{- end }}
{{- $settings = printf "%s\n[archive]" $settings }}
{{- $table := dict "url" . "keep" $archive.keep "key" (ternary "/etc/blockrepl-archive/key" "" (not (empty $encrypts))) }}
{{- range $key, $value := merge $table ($archive.settings | default dict) }}
{{- if $value }}{{ $settings = printf "%s\n%s = %s" $settings $key (toRawJson $value) }}{{ end }}
{{- end }}
{{- end }}
{{- $labels := list }}
{{- range $key, $value := $servers.storageNodes }}
{{- $labels = append $labels (printf "%s=%v" $key $value) }}
{{- end -}}
# The agents fill this and the next object. `helm uninstall` keeps both, like the data.
apiVersion: v1
kind: ConfigMap
metadata:
  name: blockrepl-servers
  namespace: {{ .Release.Namespace }}
  annotations: {helm.sh/resource-policy: keep, blockrepl.github.io/data-path: {{ quote $path }}, blockrepl.github.io/cluster: {{ quote $cluster }}}
---
apiVersion: v1
kind: Secret
metadata:
  name: blockrepl-ca
  namespace: {{ .Release.Namespace }}
  annotations: {helm.sh/resource-policy: keep}
---
# `helm uninstall` prints nothing but the names of what it keeps, so this name is the message.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ printf "blockrepl-data-stays-on-each-node-in%s" (regexReplaceAll "[^a-z0-9]+" (lower $path) "-") | trunc 253 | trimSuffix "-" }}
  namespace: {{ .Release.Namespace }}
  annotations: {helm.sh/resource-policy: keep}
data:
  README: |
    The volumes are in {{ $path }} on each node, and `helm uninstall` leaves them there.
    Install the chart again, with the same name and namespace, to use them.
    To erase them for good, uninstall it, delete that directory on each node, and then delete
    this ConfigMap, the ConfigMap blockrepl-servers and the Secret blockrepl-ca.
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: blockrepl-server
  namespace: {{ .Release.Namespace }}
spec:
  # One at a time. An old pod also waits for healthy volumes before it stops its server.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector:
    matchLabels: {{ include "labels" "server" }}
  template:
    metadata:
      labels: {{ include "labels" "server" }}
    spec:
      serviceAccountName: blockrepl-server
      priorityClassName: system-node-critical
      hostNetwork: true
      # The archive's store may be a service.
      dnsPolicy: ClusterFirstWithHostNet
      # When the node shuts down, the agent stops the containers that use volumes, and unmounts these in the host.
      hostPID: true
      terminationGracePeriodSeconds: {{ add $servers.upgradeWaitSeconds 90 }}
      # Kubelet then gives the token to root alone, and the server cannot read it.
      securityContext: {runAsUser: 0}
      enableServiceLinks: false
      nodeSelector: {{ include "nodeSelector" . }}
      tolerations: {{ toJson .Values.tolerations }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      containers:
        - name: server
          image: {{ .Values.image }}
          command: [blockrepl-agent]
          args:
            - --node=$(NODE)
            - --address=$(ADDRESS)
            {{- with $servers.network }}
            - --network={{ . }}
            {{- end }}
            {{- if ne $cluster "kubernetes" }}
            - --cluster={{ $cluster }}
            {{- end }}
            - --port={{ $servers.port }}
            - --metrics-port={{ (.Values.metrics).port | default 10812 }}
            - --probe=127.0.0.1:{{ $probe }}
            - --retire-after={{ $servers.retireAfter }}
            - --upgrade-wait={{ int $servers.upgradeWaitSeconds }}s
            {{- with $labels }}
            - {{ printf "--storage-nodes=%s" (join "," .) | quote }}
            {{- end }}
            {{- with $settings }}
            - {{ printf "--settings=%s" . | quote }}
            {{- end }}
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ADDRESS, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            # For commands that are typed with `kubectl exec`.
            - {name: BLOCKREPL_CONFIG, value: /var/lib/blockrepl/kubernetes/blockrepl.toml}
            - {name: BLOCKREPL_LOG_LEVEL, value: {{ quote $servers.logLevel }}}
            {{- range $credentials }}
            - {name: {{ . }}, valueFrom: {secretKeyRef: {name: {{ quote $secret }}, key: {{ . }}}}}
            {{- end }}
            {{- range $servers.env }}
            - {{ toJson . }}
            {{- end }}
          # There is no liveness probe: the agent restarts the server, and the other servers continue without one that hangs.
          readinessProbe: {httpGet: {host: 127.0.0.1, port: {{ $probe }}, path: /readyz}, periodSeconds: 5, timeoutSeconds: 15, failureThreshold: 6}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          resources: {{ toJson $servers.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/blockrepl}
            - {name: run, mountPath: /run/blockrepl}
            - {name: tmp, mountPath: /tmp}
            {{- if $encrypts }}
            - {name: archive-key, mountPath: /etc/blockrepl-archive, readOnly: true}
            {{- end }}
            {{- range $servers.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: data, hostPath: {path: {{ quote $path }}, type: DirectoryOrCreate}}
        - {name: run, hostPath: {path: /run/blockrepl, type: DirectoryOrCreate}}
        - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 256Mi}}
        {{- if $encrypts }}
        - {name: archive-key, secret: {secretName: {{ quote $secret }}, items: [{key: key, path: key}]}}
        {{- end }}
        {{- range $servers.volumes }}
        - {{ toJson . }}
        {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: blockrepl-server
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: blockrepl-server
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-server
  namespace: {{ .Release.Namespace }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [blockrepl-servers], verbs: [get, patch]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [blockrepl-ca], verbs: [get, patch]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [blockrepl-server], verbs: [get]}
{{- range list "ClusterRole" "Role" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ . }}Binding
metadata:
  name: blockrepl-server
  {{- if eq . "Role" }}
  namespace: {{ $.Release.Namespace }}
  {{- end }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ . }}, name: blockrepl-server}
subjects:
  - {kind: ServiceAccount, name: blockrepl-server, namespace: {{ $.Release.Namespace }}}
{{- end }}
{{- end }}
