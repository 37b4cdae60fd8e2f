{{- $namespace := include "shares" . }}
{{- if $namespace }}
{{- if or (eq $namespace .Release.Namespace) (eq $namespace (include "guards" .)) }}
{{- fail "shares.namespace must be a namespace of its own, because every node may change the endpoints there" }}
{{- end -}}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $namespace }}
  # Mounts would hang if their Services were deleted.
  annotations: {helm.sh/resource-policy: keep}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: blockrepl-csi-node
  namespace: {{ .Release.Namespace }}
  # With shares turned off, the DaemonSet still names this account, because Helm leaves the
  # field serviceAccount that Kubernetes has filled in. Without the account, no pod of the driver could start.
  annotations: {helm.sh/resource-policy: keep}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-csi-controller
  namespace: {{ $namespace }}
rules:
  - {apiGroups: [""], resources: [services], verbs: [get, list, create, delete]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, create]}
---
# The gateway of a share points the share's Service at its own node.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-csi-node
  namespace: {{ $namespace }}
rules:
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, patch]}
{{- range list "blockrepl-csi-controller" "blockrepl-csi-node" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ . }}
  namespace: {{ $namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ . }}}
subjects:
  - {kind: ServiceAccount, name: {{ . }}, namespace: {{ $.Release.Namespace }}}
{{- end }}
---
# A driver that is told to stop reads its DaemonSet, to learn whether the reason is an upgrade.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-csi-node
  namespace: {{ .Release.Namespace }}
rules:
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [blockrepl-csi-node], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: blockrepl-csi-node
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: blockrepl-csi-node}
subjects:
  - {kind: ServiceAccount, name: blockrepl-csi-node, namespace: {{ .Release.Namespace }}}
{{- end }}
