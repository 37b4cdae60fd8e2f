# A monitoring pod mounts the node's root, as cAdvisor and many agents do, and so gets a copy of each mount of that time.
# A volume must still be able to leave the node.
claim data 100Mi
node=node1 pod first data
ready first
apply <<<'---
{apiVersion: v1, kind: Pod, metadata: {name: agent}, spec: {nodeName: node1, terminationGracePeriodSeconds: 1,
 containers: [{name: c, image: "localhost/busybox:lab", command: [sleep, infinity], volumeMounts: [{name: root, mountPath: /rootfs, readOnly: true}]}],
 volumes: [{name: root, hostPath: {path: /}}]}}'
ready agent
kubectl delete pod first >/dev/null
node=node2 pod second data
patience=150 timed "the volume has moved" ready second
