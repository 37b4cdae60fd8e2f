{{- if (.Values.drainGuard).enabled }}
{{- $namespace := .Values.drainGuard.namespace | default "blockrepl-guards" }}
{{- if eq $namespace .Release.Namespace }}
{{- fail "drainGuard.namespace must be a namespace of its own, because the controller may create pods there" }}
{{- end -}}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $namespace }}
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
# No guard is ever evicted. The controller deletes one when its node may go.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: blockrepl-guard
  namespace: {{ $namespace }}
spec:
  # Only a number works for pods without a workload.
  minAvailable: 100000
  selector:
    matchLabels: {app.kubernetes.io/name: blockrepl-guard}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-guard
  namespace: {{ $namespace }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, create, delete]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get]}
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
