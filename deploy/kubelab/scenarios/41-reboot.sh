# A node loses power and starts again; its pods find their data.
example encrypted
head -c 32 /dev/urandom | base64 | kubectl create secret generic blockrepl-luks --from-file=passphrase=/dev/stdin >/dev/null
claim plain 100Mi
class=blockrepl-encrypted claim luks 100Mi
claim raw 100Mi 'volumeMode: Block'
export node=node2
pod plain plain
pod luks luks
use='volumeDevices: [{name: v, devicePath: /dev/v}]' pod raw raw
ready plain luks raw
for name in plain luks; do inside $name "echo $name >/data/file; sync"; done
inside raw 'echo raw | dd of=/dev/v conv=fsync status=none'
on node2 sync
power_off node2
power_on node2
timed "the first pod is back" await 600 is plain inside plain 'cat /data/file'
await 300 is luks inside luks 'cat /data/file'
await 300 is raw inside raw 'head -n 1 /dev/v'
await 300 whole
