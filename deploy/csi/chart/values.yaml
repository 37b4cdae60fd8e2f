# `make image` builds it. It holds the server and the driver.
image: blockrepl-csi:0.8.0-dev
imagePullSecrets: []

# See docs/kubernetes/kubernetes-servers.md.
servers:
  # true: the chart runs a server on each node. false: each node has its own, from a package.
  # auto is true, unless this release is already installed without servers, or admin or nbd below is changed.
  enabled: auto
  # Nodes with all these labels hold copies, and the others are doors. The default is all but the control plane.
  storageNodes: {}
  # The directory for the data on each node. It cannot be changed later.
  dataPath: /var/lib/blockrepl
  # The name in metrics, alerts and backups. Give each installation its own. It cannot be changed later.
  cluster: kubernetes
  # The servers talk in this network, such as 10.9.0.0/24, in which every node needs an address. The default is the nodes' own.
  network: ""
  # On each node's address, for the other servers.
  port: 10810
  logLevel: info
  # Backups; see docs/kubernetes/kubernetes-backups.md.
  archive:
    # Such as s3://backups/kubernetes?endpoint=https://s3.example.com. Without one there are no backups.
    url: ""
    # The Secret, in this namespace, with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for S3, and with the archive's key.
    secret: blockrepl-archive
    # false needs no key in the Secret. It cannot be changed for an archive that is in use.
    encrypt: true
    # Older moments are deleted, such as 720h. By default nothing is.
    keep: ""
    # More keys of the table [archive], such as {bases: 6h}.
    settings: {}
  # More keys and tables for each server's configuration, as TOML text.
  settings: ""
  # What the settings need, such as disks, or the directory of a file:// archive. The server's user has the id 65532.
  # Mount the path of each [[disk]] table, and its journal if it names one. A disk holds the journal and snapshots of its copies.
  volumes: []
  volumeMounts: []
  env: []
  resources: {requests: {cpu: 50m, memory: 128Mi}}
  # A node that is deleted has this long to register again. Then its copies are healed, and its server is retired.
  retireAfter: 1m
  # An upgrade waits this long at each node for healthy volumes, and then continues regardless.
  upgradeWaitSeconds: 86400

# Where the driver finds the server of its node. Change them only for servers from packages.
# A unix socket must be below /run. auto is unix:/run/blockrepl/admin.sock, or else 127.0.0.1:10811.
admin: auto
nbd: unix:/run/blockrepl/nbd.sock

# The pods answer kubelet's probes on these ports of each node's 127.0.0.1.
probePorts: {controller: 10813, node: 10814, server: 10815}

kubeletDir: /var/lib/kubelet
# Both select the nodes that can use volumes, each of which runs a server or door. The default is all with Linux.
nodeSelector: {}
tolerations: [{operator: Exists}]

controller:
  # With two, volumes can leave a dead node even if it ran the active controller.
  replicas: 2
  tolerations: []
  # Free a deleted volume's space at once. Otherwise it can be restored for seven days.
  purge: false

# `kubectl drain` and autoscalers wait while a volume cannot do without the node; see docs/kubernetes/kubernetes-servers.md.
drainGuard:
  enabled: true
  # The chart creates it, for two idle pods on each node with copies. The controller may create unprivileged pods there.
  namespace: blockrepl-guards
  # Any image with `sleep` that needs no pull secret. The default is the one above, which each node has.
  image: ""

# ReadWriteMany file systems, which one node at a time serves by NFS; see docs/kubernetes/kubernetes.md.
shares:
  enabled: true
  # The chart creates it, for a Service for each such claim that has pods. The driver on each node may change their endpoints.
  namespace: blockrepl-shares

# These need the CRDs and the snapshot controller of kubernetes-csi/external-snapshotter.
# For group snapshots, that controller needs --feature-gates=CSIVolumeGroupSnapshot=true.
snapshots: false
groupSnapshots: false

# Backup programs can then ask which blocks of a snapshot hold data or have changed; see docs/kubernetes/kubernetes-backups.md.
# This needs snapshots, and the CRD of kubernetes-csi/external-snapshot-metadata 1.0 or later.
# It adds a sidecar; sidecars.snapshotMetadata overrides its image.
snapshotMetadata:
  enabled: false
  # On the nodes that run the controller: the sidecar serves TLS on all addresses, and kubelet's probes on 127.0.0.1.
  port: 10816
  probePort: 10817
  # Your own TLS Secret, for the name blockrepl-snapshot-metadata.NAMESPACE.svc, and the certificate of its CA in PEM.
  # By default the chart creates the Secret blockrepl-snapshot-metadata, valid for ten years. To renew it, delete it and upgrade.
  secret: ""
  caCert: ""

# The scheduler then avoids claims that do not fit. It counts the free space of the servers' disks, within their overcommit.
storageCapacity: false

# A volume's problems then appear in its claim's events. This adds a sidecar, which may read all pods and events;
# sidecars.healthMonitor overrides its image.
volumeHealth: false

# The service blockrepl-metrics leads to the server on each node. The servers admit only the networks that you name
# in servers.settings, such as: metrics_from = ["10.244.0.0/16"]
metrics:
  port: 10812
  # Add a ServiceMonitor and a PrometheusRule with the alerts. Both get the labels, by which a Prometheus selects them.
  prometheusOperator: false
  # Scrape all of a volume's 250 series, and not only the 30 that the alerts and the dashboard need.
  full: false
  labels: {}

# By name. The parameters are a volume's options (docs/volumes/options.md), project, and encryption; see docs/kubernetes/kubernetes.md.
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
