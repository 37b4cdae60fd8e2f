apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ include "driver" . }}
spec:
  # Attaching grants the node its lease, and shuts out the previous node.
  attachRequired: true
  fsGroupPolicy: File
  storageCapacity: {{ .Values.storageCapacity }}
  volumeLifecycleModes: [Persistent]
{{- range $name, $class := .Values.storageClasses }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ $name }}
  {{- if $class.default }}
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
  {{- end }}
provisioner: {{ include "driver" $ }}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: {{ $class.reclaimPolicy | default "Delete" }}
{{- with $class.parameters }}
{{- /* A class's parameters cannot change, and 0.3.0 stored off as "false". */}}
{{- $stored := (lookup "storage.k8s.io/v1" "StorageClass" "" $name).parameters | default dict }}
parameters:
  {{- range $key, $value := . }}
  {{ $key }}: {{ ternary (quote $value) (include "typed" $value) (eq (get $stored $key) (toString $value)) }}
  {{- end }}
{{- end }}
{{- end }}
{{- if or .Values.snapshots .Values.groupSnapshots }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: blockrepl
driver: {{ include "driver" . }}
deletionPolicy: Delete
{{- end }}
{{- if .Values.groupSnapshots }}
---
apiVersion: groupsnapshot.storage.k8s.io/v1beta2
kind: VolumeGroupSnapshotClass
metadata:
  name: blockrepl
driver: {{ include "driver" . }}
deletionPolicy: Delete
{{- end }}
