# Built from deploy/csi/Containerfile.
image: blockrepl-csi:0.3.0-dev
imagePullSecrets: []

# The blockrepl server or door on each node, as `blockrepl setup` configures it.
# A unix socket must be below /run. auto is unix:/run/blockrepl/admin.sock, or else 127.0.0.1:10811.
admin: auto
nbd: unix:/run/blockrepl/nbd.sock

# The driver answers kubelet's probes on these ports of each node's 127.0.0.1.
probePorts: {controller: 10813, node: 10814}

kubeletDir: /var/lib/kubelet
# Both select the nodes that run a server or door. The default is all.
nodeSelector: {}
tolerations: [{operator: Exists}]

controller:
  # With two, volumes can leave a dead node even if it ran the active controller.
  replicas: 2
  tolerations: []
  # Free a deleted volume's space at once. Otherwise it can be restored for seven days.
  purge: false

# These need the CRDs and the snapshot controller of kubernetes-csi/external-snapshotter.
# For group snapshots, that controller needs --feature-gates=CSIVolumeGroupSnapshot=true.
snapshots: false
groupSnapshots: false

# The scheduler then avoids claims that do not fit. It counts free space in the servers' data directories.
storageCapacity: false

# A volume's problems then appear in its claim's events. This adds a sidecar, which may read all pods and events;
# sidecars.healthMonitor overrides its image.
volumeHealth: false

# The service blockrepl-metrics leads to the server on each node.
metrics:
  port: 10812
  # Add a ServiceMonitor and a PrometheusRule with the alerts. Both get the labels, by which a Prometheus selects them.
  prometheusOperator: false
  labels: {}

# By name. Parameters: copies, tags, apart, heal_after, follow, history, iops, bandwidth, encryption; see docs/kubernetes.md.
storageClasses:
  blockrepl:
    default: false
    reclaimPolicy: Delete
    parameters:
      csi.storage.k8s.io/fstype: ext4

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.1.0
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.10.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.0.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.4.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
