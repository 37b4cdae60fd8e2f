{{- $sidecars := list "provisioner" "attacher" "resizer" }}
{{- if or .Values.snapshots .Values.groupSnapshots }}
{{- $sidecars = append $sidecars "snapshotter" }}
{{- end }}
{{- /* With --reuse-values, the keys that a release was installed without are missing. */}}
{{- $images := merge dict .Values.sidecars (dict "healthMonitor" "registry.k8s.io/sig-storage/csi-external-health-monitor-controller:v0.16.0") }}
{{- $port := (.Values.probePorts).controller | default 10813 }}
{{- if .Values.volumeHealth }}
{{- $sidecars = append $sidecars "healthMonitor" }}
{{- end }}
{{- $metadata := include "snapshotMetadata" . | fromJson }}
{{- $socket := or (hasPrefix "unix:" (include "admin" .)) (and $metadata.enabled (hasPrefix "unix:" .Values.nbd)) -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: blockrepl-csi-controller
  namespace: {{ .Release.Namespace }}
spec:
  replicas: {{ .Values.controller.replicas }}
  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector:
    matchLabels: {{ include "labels" "controller" }}
  template:
    metadata:
      labels: {{ include "labels" "controller" }}
    spec:
      serviceAccountName: blockrepl-csi-controller
      priorityClassName: system-cluster-critical
      # The server takes commands only from its own host.
      hostNetwork: true
      {{- if $socket }}
      # With SELinux an ordinary container may not open the server's socket.
      securityContext: {seLinuxOptions: {type: spc_t}}
      {{- end }}
      nodeSelector: {{ include "nodeSelector" . }}
      tolerations: {{ toJson .Values.controller.tolerations }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "labels" "controller" }}
      containers:
        - name: driver
          image: {{ .Values.image }}
          args:
            - --endpoint=unix:///csi/csi.sock
            - --record-claims
            {{- if include "guards" . }}
            - --guards={{ include "guards" . }}
            - --guard-image={{ (.Values.drainGuard).image | default .Values.image }}
            {{- end }}
            {{- with include "shares" . }}
            - --shares={{ . }}
            {{- end }}
            - --probes=127.0.0.1:{{ $port }}
            {{- if .Values.volumeHealth }}
            - --volume-condition
            {{- end }}
            {{- if $metadata.enabled }}
            - --nbd={{ include "address" .Values.nbd }}
            {{- end }}
            - --purge={{ .Values.controller.purge }}
            {{- if include "runsServers" . }}
            # The servers join one by one, and an early claim must not get fewer copies.
            - --copies=3
            {{- end }}
          env:
            # Commands that are typed with `kubectl exec` need it too.
            - {name: BLOCKREPL_CSI_ADMIN, value: {{ include "admin" . | quote }}}
            - {name: BLOCKREPL_CSI_WATCH_PODS, value: "true"}
          {{- include "probes" $port | nindent 10 }}
          {{- if $socket }}
          # The socket belongs to the server's user.
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL], add: [DAC_OVERRIDE]}}
          {{- else }}
          {{ include "unprivileged" . }}
          {{- end }}
          {{ include "requests" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            {{- if $socket }}
            - {name: run, mountPath: /host/run, readOnly: true, mountPropagation: HostToContainer}
            {{- end }}
        {{- range $sidecars }}
        - name: {{ kebabcase . }}
          image: {{ get $images . }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            {{- if eq . "resizer" }}
            - --handle-volume-inuse-error=false
            - --extra-modify-metadata
            {{- else if eq . "provisioner" }}
            - --extra-create-metadata
            {{- else if eq . "healthMonitor" }}
            - --list-volumes-interval=1m
            {{- end }}
            {{- if and (eq . "snapshotter") $.Values.groupSnapshots }}
            - --feature-gates=CSIVolumeGroupSnapshot=true
            {{- end }}
            {{- if and (eq . "provisioner") $.Values.storageCapacity }}
            - --enable-capacity
            - --capacity-ownerref-level=2
          env:
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- end }}
          {{- /* While the node's server is down, a restart passes the leadership to the other pod. The sidecar then waits
          for the server before it runs for leader again, and the startup probe spares it further restarts. */}}
          startupProbe: {httpGet: {host: 127.0.0.1, port: {{ $port }}, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 150}
          livenessProbe: {httpGet: {host: 127.0.0.1, port: {{ $port }}, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 3, terminationGracePeriodSeconds: 2}
          {{ include "unprivileged" . }}
          {{ include "requests" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
        {{- if $metadata.enabled }}
        - name: snapshot-metadata
          image: {{ $metadata.image }}
          args:
            - --csi-address=/csi/csi.sock
            - --port={{ $metadata.port }}
            - --http-endpoint=127.0.0.1:{{ $metadata.probePort }}
            - --tls-cert=/tls/tls.crt
            - --tls-key=/tls/tls.key
            # A backup program may read each range before it takes the next.
            - --max-streaming-duration-min=60
          readinessProbe: {httpGet: {host: 127.0.0.1, port: {{ $metadata.probePort }}, path: /health}, periodSeconds: 5, timeoutSeconds: 5}
          {{ include "unprivileged" . }}
          {{ include "requests" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: metadata-tls, mountPath: /tls, readOnly: true}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        {{- if $metadata.enabled }}
        - {name: metadata-tls, secret: {secretName: {{ $metadata.secret | default "blockrepl-snapshot-metadata" | quote }}}}
        {{- end }}
        {{- if $socket }}
        - {name: run, hostPath: {path: /run, type: Directory}}
        {{- end }}
