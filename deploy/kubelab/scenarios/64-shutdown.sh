# A node is shut down without a drain, as by its power button. It must end within a minute, and unmount the volume.

# mounted CLAIM tells from another server's image whether ext4 has its flag needs_recovery, which an unmount clears.
mounted() {
	local read="od -An -tu1 -j 1120 -N 1 \$(find /var/lib/blockrepl -type f -name '*$(volume "$1")*.img')" flags
	if [ "$servers" = chart ]; then flags=$(on "$(nodes | tail -n 1)" "$read"); else flags=$(as a sh -c "$read"); fi
	[[ $flags =~ ^\ *[1-9][0-9]*$ ]] || fail "no superblock: $flags"
	[ $((flags & 4)) = 0 ] && echo no || echo yes
}

for name in node2 node1; do # one with each driver for control groups
	mend
	claim $name 100Mi
	node=$name run=$writer pod $name $name
	ready $name
	seen=1 writes $name
	await 60 is yes mounted $name
	touch "$state/$name.off"
	on $name systemd-run --quiet --on-active 1 --timer-property AccuracySec=1 systemctl poweroff
	timed "$name is off" await 60 ended $name
	await 30 is no mounted $name
done
