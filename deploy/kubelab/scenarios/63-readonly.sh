# A snapshot of a mounted file system is restored as ReadOnlyMany, as backup tools do.
class readonly-xfs 'csi.storage.k8s.io/fstype: xfs'
declare -A classes=([ext4]=blockrepl [xfs]=readonly-xfs)
for fs in ext4 xfs; do
	class=${classes[$fs]} claim $fs 300Mi
	pod $fs $fs
done
ready ext4 xfs
for fs in ext4 xfs; do
	inside $fs 'echo one >/data/file; sync'
	snapshot $fs $fs
	class=${classes[$fs]} access=ReadOnlyMany claim $fs-copy 300Mi "$(from $fs)"
	pod $fs-copy $fs-copy
done
patience=150 ready ext4-copy xfs-copy
for fs in ext4 xfs; do is one inside $fs-copy 'cat /data/file'; done
