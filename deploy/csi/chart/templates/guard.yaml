{{- $namespace := include "guards" . }}
{{- if $namespace }}
{{- if eq $namespace .Release.Namespace }}
{{- fail "drainGuard.namespace must be a namespace of its own, because the controller may create pods there" }}
{{- end -}}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $namespace }}
  labels: {pod-security.kubernetes.io/enforce: restricted}
  # An install would fail while the namespace is being deleted.
  annotations: {helm.sh/resource-policy: keep}
---
# The controllers note here which servers they have released for a drain. Deleting it deletes all guards.
apiVersion: v1
kind: ConfigMap
metadata:
  name: blockrepl-drain-guards
  namespace: {{ $namespace }}
---
# Some providers allow critical pods outside kube-system only with a quota.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: blockrepl-guard
  namespace: {{ $namespace }}
spec:
  hard: {pods: 100k}
  scopeSelector:
    matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-node-critical]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-guard
  namespace: {{ $namespace }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, create, delete]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [blockrepl-drain-guards], verbs: [get, patch]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, list, create, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: blockrepl-guard
  namespace: {{ $namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: blockrepl-guard}
subjects:
  - {kind: ServiceAccount, name: blockrepl-csi-controller, namespace: {{ .Release.Namespace }}}
{{- end }}
