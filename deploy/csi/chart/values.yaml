# Built from deploy/csi/Containerfile.
image: blockrepl-csi:0.3.0-dev
imagePullSecrets: []

# The blockrepl server or door on each node, as `blockrepl setup` configures it.
# A unix socket must be below /run.
admin: 127.0.0.1:10811
nbd: unix:/run/blockrepl/nbd.sock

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
snapshots: false
groupSnapshots: false

# The scheduler then avoids claims that do not fit. It counts free space in the servers' data directories.
storageCapacity: false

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
