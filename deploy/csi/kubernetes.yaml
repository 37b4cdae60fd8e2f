# The CSI driver alone, for nodes that have a server from a package.
# This is the output of deploy/csi/chart. Do not edit: `make chart WRITE=write` rewrites it.
---
# Source: blockrepl-csi/templates/guard.yaml
apiVersion: v1
kind: Namespace
metadata:
  name: blockrepl-guards
  labels: {pod-security.kubernetes.io/enforce: restricted}
  # An install would fail while the namespace is being deleted.
  annotations: {helm.sh/resource-policy: keep}
---
# Source: blockrepl-csi/templates/shares.yaml
apiVersion: v1
kind: Namespace
metadata:
  name: blockrepl-shares
  # Mounts would hang if their Services were deleted.
  annotations: {helm.sh/resource-policy: keep}
---
# Source: blockrepl-csi/templates/guard.yaml
# Some providers allow critical pods outside kube-system only with a quota.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: blockrepl-guard
  namespace: blockrepl-guards
spec:
  hard: {pods: 100k}
  scopeSelector:
    matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-node-critical]}]
---
# Source: blockrepl-csi/templates/rbac.yaml
# The sidecars use the API, and the driver lists volumes, claims and pods. None of them may read secrets: kubelet hands the passphrase to the node.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: blockrepl-csi-controller
  namespace: kube-system
---
# Source: blockrepl-csi/templates/shares.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: blockrepl-csi-node
  namespace: kube-system
  # With shares turned off, the DaemonSet still names this account, because Helm leaves the
  # field serviceAccount that Kubernetes has filled in. Without the account, no pod of the driver could start.
  annotations: {helm.sh/resource-policy: keep}
---
# Source: blockrepl-csi/templates/guard.yaml
# The controllers note here which servers they have released for a drain. Deleting it deletes all guards.
apiVersion: v1
kind: ConfigMap
metadata:
  name: blockrepl-drain-guards
  namespace: blockrepl-guards
---
# Source: blockrepl-csi/templates/driver.yaml
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: blockrepl
provisioner: csi.blockrepl.github.io
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
parameters:
  csi.storage.k8s.io/fstype: "ext4"

---
# Source: blockrepl-csi/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: blockrepl-csi-controller
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes, volumeattributesclasses], verbs: [get, list, watch]}
  - {apiGroups: [storage.k8s.io], resources: [volumeattachments], verbs: [get, list, watch, patch]}
  - {apiGroups: [storage.k8s.io], resources: [volumeattachments/status], verbs: [patch]}
---
# Source: blockrepl-csi/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: blockrepl-csi-controller
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: blockrepl-csi-controller}
subjects:
  - {kind: ServiceAccount, name: blockrepl-csi-controller, namespace: kube-system}
---
# Source: blockrepl-csi/templates/guard.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-guard
  namespace: blockrepl-guards
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, create, delete]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [blockrepl-drain-guards], verbs: [get, patch]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, list, create, delete]}
---
# Source: blockrepl-csi/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-csi-controller
  namespace: kube-system
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update, delete]}
  # The driver warns of a server or driver that waits for room on a full node.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
---
# Source: blockrepl-csi/templates/shares.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-csi-controller
  namespace: blockrepl-shares
rules:
  - {apiGroups: [""], resources: [services], verbs: [get, list, create, delete]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, create]}
---
# Source: blockrepl-csi/templates/shares.yaml
# The gateway of a share points the share's Service at its own node.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-csi-node
  namespace: blockrepl-shares
rules:
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, patch]}
---
# Source: blockrepl-csi/templates/shares.yaml
# A driver that is told to stop reads its DaemonSet, to learn whether the reason is an upgrade.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: blockrepl-csi-node
  namespace: kube-system
rules:
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [blockrepl-csi-node], verbs: [get]}
---
# Source: blockrepl-csi/templates/guard.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: blockrepl-guard
  namespace: blockrepl-guards
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: blockrepl-guard}
subjects:
  - {kind: ServiceAccount, name: blockrepl-csi-controller, namespace: kube-system}

---
# Source: blockrepl-csi/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: blockrepl-csi-controller
  namespace: kube-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: blockrepl-csi-controller}
subjects:
  - {kind: ServiceAccount, name: blockrepl-csi-controller, namespace: kube-system}

---
# Source: blockrepl-csi/templates/shares.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: blockrepl-csi-controller
  namespace: blockrepl-shares
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: blockrepl-csi-controller}
subjects:
  - {kind: ServiceAccount, name: blockrepl-csi-controller, namespace: kube-system}
---
# Source: blockrepl-csi/templates/shares.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: blockrepl-csi-node
  namespace: blockrepl-shares
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: blockrepl-csi-node}
subjects:
  - {kind: ServiceAccount, name: blockrepl-csi-node, namespace: kube-system}
---
# Source: blockrepl-csi/templates/shares.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: blockrepl-csi-node
  namespace: kube-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: blockrepl-csi-node}
subjects:
  - {kind: ServiceAccount, name: blockrepl-csi-node, namespace: kube-system}

---
# Source: blockrepl-csi/templates/metrics.yaml
# The node pods are in the host's network, so their addresses are those of the servers.
apiVersion: v1
kind: Service
metadata:
  name: blockrepl-metrics
  namespace: kube-system
  labels: {app.kubernetes.io/name: blockrepl-csi, app.kubernetes.io/component: metrics}
spec:
  clusterIP: None
  # A server that is down must stay a target, or no alert fires.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: blockrepl-csi, app.kubernetes.io/component: node}
  ports:
    - {name: metrics, port: 10812}

---
# Source: blockrepl-csi/templates/node.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: blockrepl-csi-node
  namespace: kube-system
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: blockrepl-csi, app.kubernetes.io/component: node}
  template:
    metadata:
      labels: {app.kubernetes.io/name: blockrepl-csi, app.kubernetes.io/component: node}
    spec:
      serviceAccountName: blockrepl-csi-node
      # In an upgrade the driver waits up to 30 seconds for its shares to settle, and then needs up to 15 to release them.
      terminationGracePeriodSeconds: 60
      priorityClassName: system-node-critical
      # The kernel reports dead NBD connections only in the host's network.
      hostNetwork: true
      nodeSelector: {"kubernetes.io/os":"linux"}
      tolerations: [{"operator":"Exists"}]
      imagePullSecrets: []
      initContainers:
        - name: modprobe
          image: blockrepl-csi:0.8.0-dev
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
          image: blockrepl-csi:0.8.0-dev
          args:
            - --endpoint=unix:///csi/csi.sock
            - --node=$(NODE)
            - --admin=unix:/host/run/blockrepl/admin.sock,127.0.0.1:10811
            - --nbd=unix:/host/run/blockrepl/nbd.sock
            - --probes=127.0.0.1:10814
            - --shares=blockrepl-shares
            - --addresses=$(ADDRESSES)
          startupProbe: {httpGet: {host: 127.0.0.1, port: 10814, path: /healthz}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150}
          livenessProbe: {httpGet: {host: 127.0.0.1, port: 10814, path: /healthz}, periodSeconds: 20, timeoutSeconds: 10, failureThreshold: 5}
          readinessProbe: {httpGet: {host: 127.0.0.1, port: 10814, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5}
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ADDRESSES, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}
          securityContext: {privileged: true}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
            - {name: dev, mountPath: /dev}
            # In the host's network a container's own /sys may be read-only.
            - {name: sys, mountPath: /sys}
            - {name: modules, mountPath: /lib/modules, readOnly: true}
            - {name: run, mountPath: /host/run, readOnly: true, mountPropagation: HostToContainer}
            # A gateway's mounts must outlive its container, which could not end while one of them waits for its volume.
            - {name: shares, mountPath: /run/blockrepl-csi, mountPropagation: Bidirectional}
        - name: registrar
          image: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
          args:
            - --csi-address=/csi/csi.sock
            - --kubelet-registration-path=/var/lib/kubelet/plugins/csi.blockrepl.github.io/csi.sock
          # With SELinux only a privileged container may use the socket of another.
          securityContext: {privileged: true}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: socket, hostPath: {path: /var/lib/kubelet/plugins/csi.blockrepl.github.io, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
        - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
        - {name: dev, hostPath: {path: /dev, type: Directory}}
        - {name: sys, hostPath: {path: /sys, type: Directory}}
        - {name: modules, hostPath: {path: /lib/modules}}
        - {name: host, hostPath: {path: /, type: Directory}}
        - {name: run, hostPath: {path: /run, type: Directory}}
        - {name: shares, hostPath: {path: /run/blockrepl-csi, type: DirectoryOrCreate}}

---
# Source: blockrepl-csi/templates/controller.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: blockrepl-csi-controller
  namespace: kube-system
spec:
  replicas: 2
  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector:
    matchLabels: {app.kubernetes.io/name: blockrepl-csi, app.kubernetes.io/component: controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: blockrepl-csi, app.kubernetes.io/component: controller}
    spec:
      serviceAccountName: blockrepl-csi-controller
      priorityClassName: system-cluster-critical
      # The server takes commands only from its own host.
      hostNetwork: true
      # With SELinux an ordinary container may not open the server's socket.
      securityContext: {seLinuxOptions: {type: spc_t}}
      nodeSelector: {"kubernetes.io/os":"linux"}
      tolerations: []
      imagePullSecrets: []
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: blockrepl-csi, app.kubernetes.io/component: controller}
      containers:
        - name: driver
          image: blockrepl-csi:0.8.0-dev
          args:
            - --endpoint=unix:///csi/csi.sock
            - --record-claims
            - --guards=blockrepl-guards
            - --guard-image=blockrepl-csi:0.8.0-dev
            - --shares=blockrepl-shares
            - --probes=127.0.0.1:10813
            - --purge=false
          env:
            # Commands that are typed with `kubectl exec` need it too.
            - {name: BLOCKREPL_CSI_ADMIN, value: "unix:/host/run/blockrepl/admin.sock,127.0.0.1:10811"}
            - {name: BLOCKREPL_CSI_WATCH_PODS, value: "true"}
          startupProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /healthz}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150}
          livenessProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /healthz}, periodSeconds: 20, timeoutSeconds: 10, failureThreshold: 5}
          readinessProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5}
          # The socket belongs to the server's user.
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL], add: [DAC_OVERRIDE]}}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: run, mountPath: /host/run, readOnly: true, mountPropagation: HostToContainer}
        - name: provisioner
          image: registry.k8s.io/sig-storage/csi-provisioner:v6.1.0
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --extra-create-metadata
          startupProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 150}
          livenessProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 3, terminationGracePeriodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        - name: attacher
          image: registry.k8s.io/sig-storage/csi-attacher:v4.10.0
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
          startupProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 150}
          livenessProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 3, terminationGracePeriodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        - name: resizer
          image: registry.k8s.io/sig-storage/csi-resizer:v2.0.0
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --handle-volume-inuse-error=false
            - --extra-modify-metadata
          startupProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 150}
          livenessProbe: {httpGet: {host: 127.0.0.1, port: 10813, path: /readyz}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 3, terminationGracePeriodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: run, hostPath: {path: /run, type: Directory}}

---
# Source: blockrepl-csi/templates/driver.yaml
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.blockrepl.github.io
spec:
  # Attaching grants the node its lease, and shuts out the previous node.
  attachRequired: true
  fsGroupPolicy: File
  storageCapacity: false
  volumeLifecycleModes: [Persistent]
