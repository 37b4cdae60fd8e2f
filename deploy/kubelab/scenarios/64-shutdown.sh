# A node is shut down without a drain, as by its power button. It must end within a minute, and unmount the volume.
claim data 100Mi
node=node2 run=$writer pod writer data
ready writer
writes writer

# mounted tells from another server's image whether ext4 has its flag needs_recovery, which an unmount clears.
mounted() {
	local read="od -An -tu1 -j 1120 -N 1 \$(find /var/lib/blockrepl -type f -name '*$(volume data)*.img')" flags
	if [ "$servers" = chart ]; then flags=$(on node1 "$read"); else flags=$(as a sh -c "$read"); fi
	[[ $flags =~ ^\ *[1-9][0-9]*$ ]] || fail "no superblock: $flags"
	[ $((flags & 4)) = 0 ] && echo no || echo yes
}
await 60 is yes mounted
touch "$state/node2.off"
on node2 systemd-run --quiet --on-active 1 --timer-property AccuracySec=1 systemctl poweroff
timed "the node is off" await 60 ended node2
await 60 is no mounted
