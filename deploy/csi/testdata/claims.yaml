---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: "pvc-db"
  annotations: { pv.kubernetes.io/provisioned-by: csi.blockrepl.github.io }
spec:
  storageClassName: "blockrepl"
  volumeAttributesClassName: "fast"
  volumeMode: Filesystem
  accessModes: ["ReadWriteOnce"]
  capacity: {storage: "20Mi"}
  persistentVolumeReclaimPolicy: Delete
  claimRef: {namespace: "shop", name: "db"}
  mountOptions: ["noatime","commit=1"]
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: csi.blockrepl.github.io/cluster, operator: In, values: ["kubernetes"]}]}]}}
  csi:
    driver: csi.blockrepl.github.io
    volumeHandle: "id-of-csi-pvc-db"
    fsType: "ext4"
---
apiVersion: v1
kind: Namespace
metadata: {name: "shop"}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {namespace: "shop", name: "db"}
spec:
  storageClassName: "blockrepl"
  volumeAttributesClassName: "fast"
  volumeMode: Filesystem
  accessModes: ["ReadWriteOnce"]
  resources: {requests: {storage: "20M"}}
  volumeName: "pvc-db"
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: "pvc-gone"
spec:
  storageClassName: "blockrepl"
  volumeMode: Filesystem
  accessModes: ["ReadWriteOnce"]
  capacity: {storage: "16Mi"}
  persistentVolumeReclaimPolicy: Retain
  claimRef: {namespace: "shop", name: "db", uid: deleted}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: csi.blockrepl.github.io/cluster, operator: In, values: ["kubernetes"]}]}]}}
  csi:
    driver: csi.blockrepl.github.io
    volumeHandle: "id-of-csi-pvc-gone"
    fsType: "ext4"
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: "pvc-secret"
  annotations: { pv.kubernetes.io/provisioned-by: csi.blockrepl.github.io }
spec:
  storageClassName: "blockrepl-encrypted"
  volumeMode: Filesystem
  accessModes: ["ReadWriteOnce"]
  capacity: {storage: "320Mi"}
  persistentVolumeReclaimPolicy: Delete
  claimRef: {namespace: "shop", name: "secret"}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: csi.blockrepl.github.io/cluster, operator: In, values: ["kubernetes"]}]}]}}
  csi:
    driver: csi.blockrepl.github.io
    volumeHandle: "id-of-csi-pvc-secret"
    fsType: "xfs"
    volumeAttributes: { encryption: "luks" }
    nodeStageSecretRef: {namespace: "shop", name: "blockrepl-luks"}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {namespace: "shop", name: "secret"}
spec:
  storageClassName: "blockrepl-encrypted"
  volumeMode: Filesystem
  accessModes: ["ReadWriteOnce"]
  resources: {requests: {storage: "320Mi"}}
  volumeName: "pvc-secret"
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: "pvc-shared"
spec:
  storageClassName: "blockrepl"
  volumeMode: Block
  accessModes: ["ReadWriteMany"]
  capacity: {storage: "16Mi"}
  persistentVolumeReclaimPolicy: Retain
  claimRef: {namespace: "2024", name: "true"}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: csi.blockrepl.github.io/cluster, operator: In, values: ["kubernetes"]}]}]}}
  csi:
    driver: csi.blockrepl.github.io
    volumeHandle: "id-of-csi-pvc-shared"
---
apiVersion: v1
kind: Namespace
metadata: {name: "2024"}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {namespace: "2024", name: "true"}
spec:
  storageClassName: "blockrepl"
  volumeMode: Block
  accessModes: ["ReadWriteMany"]
  resources: {requests: {storage: "16Mi"}}
  volumeName: "pvc-shared"
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: "by-hand"
spec:
  storageClassName: ""
  volumeMode: Filesystem
  accessModes: ["ReadOnlyMany","ReadWriteOnce"]
  capacity: {storage: "8389120"}
  persistentVolumeReclaimPolicy: Retain
  claimRef: {namespace: "default", name: "vol0"}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: csi.blockrepl.github.io/cluster, operator: In, values: ["kubernetes"]}]}]}}
  csi:
    driver: csi.blockrepl.github.io
    volumeHandle: "id-of-vol0"
    readOnly: true
---
apiVersion: v1
kind: Namespace
metadata: {name: "default"}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {namespace: "default", name: "vol0"}
spec:
  storageClassName: ""
  volumeMode: Filesystem
  accessModes: ["ReadOnlyMany"]
  resources: {requests: {storage: "1Mi"}}
  volumeName: "by-hand"
