# A volume that `blockrepl volume create` has made. Its UUID is in `blockrepl volume list --json`.
apiVersion: v1
kind: PersistentVolume
metadata: {name: vol0}
spec:
  storageClassName: blockrepl
  # Without this, any claim of the class could get the volume.
  claimRef: {namespace: default, name: vol0}
  accessModes: [ReadWriteOnce]
  capacity: {storage: 100Gi}
  persistentVolumeReclaimPolicy: Retain
  csi:
    driver: csi.blockrepl.github.io
    volumeHandle: 00000000-0000-0000-0000-000000000000
    fsType: ext4
    volumeAttributes: {label: default/vol0}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: vol0, namespace: default}
spec:
  storageClassName: blockrepl
  volumeName: vol0
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 100Gi}}
