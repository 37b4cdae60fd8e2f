# Each namespace that uses this class needs a secret:
#   head -c 32 /dev/urandom | base64 | kubectl create secret generic blockrepl-luks --from-file=passphrase=/dev/stdin
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: blockrepl-encrypted}
provisioner: csi.blockrepl.github.io
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
parameters:
  encryption: luks
  csi.storage.k8s.io/fstype: ext4
  csi.storage.k8s.io/node-stage-secret-name: blockrepl-luks
  csi.storage.k8s.io/node-stage-secret-namespace: ${pvc.namespace}
