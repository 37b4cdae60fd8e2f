# A volume that `blockrepl volume create` has made. Its UUID is in `blockrepl volume list --json`.
apiVersion: v1
kind: PersistentVolume
metadata: {name: vol0}
spec:
  storageClassName: blockrepl
  accessModes: [ReadWriteOnce]
  capacity: {storage: 100Gi}
  persistentVolumeReclaimPolicy: Retain
  csi:
    driver: csi.blockrepl.github.io
    volumeHandle: 00000000-0000-0000-0000-000000000000
    fsType: ext4
