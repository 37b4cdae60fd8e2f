{{- $sidecars := list "provisioner" "attacher" "resizer" }}
{{- if or .Values.snapshots .Values.groupSnapshots }}
{{- $sidecars = append $sidecars "snapshotter" }}
{{- end }}
{{- $socket := hasPrefix "unix:" .Values.admin -}}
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
      nodeSelector: {{ toJson .Values.nodeSelector }}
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
            - --admin={{ include "address" .Values.admin }}
            - --purge={{ .Values.controller.purge }}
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
        - name: {{ . }}
          image: {{ get $.Values.sidecars . }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            {{- if eq . "resizer" }}
            - --handle-volume-inuse-error=false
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
          {{ include "unprivileged" . }}
          {{ include "requests" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        {{- if $socket }}
        - {name: run, hostPath: {path: /run, type: Directory}}
        {{- end }}
