{{- $port := (.Values.probePorts).node | default 10814 }}
{{- $shares := include "shares" . -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: blockrepl-csi-node
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels: {{ include "labels" "node" }}
  template:
    metadata:
      labels: {{ include "labels" "node" }}
    spec:
      {{- if $shares }}
      serviceAccountName: blockrepl-csi-node
      # In an upgrade the driver waits up to 30 seconds for its shares to settle, and then needs up to 15 to release them.
      terminationGracePeriodSeconds: 60
      {{- else }}
      automountServiceAccountToken: false
      {{- end }}
      priorityClassName: system-node-critical
      # The kernel reports dead NBD connections only in the host's network.
      hostNetwork: true
      nodeSelector: {{ include "nodeSelector" . }}
      tolerations: {{ toJson .Values.tolerations }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      initContainers:
        - name: modprobe
          image: {{ .Values.image }}
          # The host's own modprobe reads modules that are compressed in another way, such as Alpine's.
          command:
            - sh
            - -c
            - >-
              test -d /sys/module/nbd || modprobe nbd || chroot /host modprobe nbd ||
              { echo "cannot load the module nbd: load it on the node; on Talos, add it to machine.kernel.modules"; exit 1; }
          securityContext: {privileged: true}
          volumeMounts:
            - {name: modules, mountPath: /lib/modules, readOnly: true}
            - {name: host, mountPath: /host, readOnly: true, mountPropagation: HostToContainer}
      containers:
        - name: driver
          image: {{ .Values.image }}
          args:
            - --endpoint=unix:///csi/csi.sock
            - --node=$(NODE)
            - --admin={{ include "admin" . }}
            - --nbd={{ include "address" .Values.nbd }}
            - --probes=127.0.0.1:{{ $port }}
            {{- with $shares }}
            - --shares={{ . }}
            - --addresses=$(ADDRESSES)
            {{- end }}
            {{- if .Values.volumeHealth }}
            - --volume-condition
            {{- end }}
          {{- include "probes" $port | nindent 10 }}
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ADDRESSES, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}
          securityContext: {privileged: true}
          {{ include "requests" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: kubelet, mountPath: {{ .Values.kubeletDir }}, mountPropagation: Bidirectional}
            - {name: dev, mountPath: /dev}
            # In the host's network a container's own /sys may be read-only.
            - {name: sys, mountPath: /sys}
            - {name: modules, mountPath: /lib/modules, readOnly: true}
            - {name: run, mountPath: /host/run, readOnly: true, mountPropagation: HostToContainer}
            {{- if $shares }}
            # A gateway's mounts must outlive its container, which could not end while one of them waits for its volume.
            - {name: shares, mountPath: /run/blockrepl-csi, mountPropagation: Bidirectional}
            {{- end }}
        - name: registrar
          image: {{ .Values.sidecars.registrar }}
          args:
            - --csi-address=/csi/csi.sock
            - --kubelet-registration-path={{ .Values.kubeletDir }}/plugins/{{ include "driver" . }}/csi.sock
          # With SELinux only a privileged container may use the socket of another.
          securityContext: {privileged: true}
          {{ include "requests" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: socket, hostPath: {path: {{ .Values.kubeletDir }}/plugins/{{ include "driver" . }}, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: {{ .Values.kubeletDir }}/plugins_registry, type: Directory}}
        - {name: kubelet, hostPath: {path: {{ .Values.kubeletDir }}, type: Directory}}
        - {name: dev, hostPath: {path: /dev, type: Directory}}
        - {name: sys, hostPath: {path: /sys, type: Directory}}
        - {name: modules, hostPath: {path: /lib/modules}}
        - {name: host, hostPath: {path: /, type: Directory}}
        - {name: run, hostPath: {path: /run, type: Directory}}
        {{- if $shares }}
        - {name: shares, hostPath: {path: /run/blockrepl-csi, type: DirectoryOrCreate}}
        {{- end }}
