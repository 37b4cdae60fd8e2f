# One instant of all claims with the label app=db.
apiVersion: groupsnapshot.storage.k8s.io/v1beta2
kind: VolumeGroupSnapshot
metadata: {name: db-monday}
spec:
  volumeGroupSnapshotClassName: blockrepl
  source: {selector: {matchLabels: {app: db}}}
