// Command blockrepl-csi provides blockrepl volumes through the Container Storage Interface (CSI) to Kubernetes,
// Nomad and Docker. It is a module of its own, so that gRPC stays out of the server. See docs/kubernetes/kubernetes.md.
//
// The driver stores nothing, and no call depends on the orchestrator's API. The servers hold the volumes, snapshots and
// tokens; the kernel holds the devices and mounts. Every call first reads that state, so it can be repeated after any
// interruption. No I/O flows through the driver. ReadWriteMany file systems are the exception to both: they need a Service,
// and one node's driver relays their NFS connections.
//
//	main.go, server.go   options; the gRPC server and the identity service
//	admin.go             finding the host's server; probes
//	names.go             names and ids; pure
//	parameters.go        parameters, capabilities and sizes; pure
//	topology.go          topology, placement near a pod, capacity; pure
//	cluster.go           finding volumes and snapshots, and translating the servers' errors
//	create.go, jobs.go   creating and cloning, in the background
//	identify.go          a volume's claim, and the request that created it
//	record.go, recorder.go  the record of a claim in its volume, which the archive keeps; reading it from Kubernetes
//	guard.go             pods that hold up the drain of a needed node; guard_plan.go decides, and is pure
//	pending.go           an event for the pod of a server or driver that waits for room on a full node
//	chores.go            the loops that run the guards, the recorder and the watch of pending pods
//	event.go             a warning in the events of a Kubernetes object
//	commands.go, flags.go, manifests.go  the commands for the operator, their flags, and the objects that they print
//	restore.go, activate.go, adopt.go  three of those commands, which call the admin API
//	health.go, condition.go  the health of volumes, in both forms that CSI has had
//	controller.go        the other calls for volumes; locks.go allows one per volume at a time
//	snapshots.go, groups.go  snapshots and group snapshots
//	metadata.go          the allocated and changed blocks of snapshots, for backup programs
//	metadata_ranges.go, metadata_luks.go  the messages of that service; the offsets of an encrypted volume
//	grant.go             publishing to a node, and fencing the previous one
//	node.go              the node service: information, statistics, expansion
//	stage.go, publish.go from a kernel device to the pod's path; unstage.go is the way back
//	replay.go            read-only mounts of a file system with a journal to replay
//	format.go, extents.go  deciding that a volume is blank, and formatting it
//	devices.go           kernel devices, kept connected
//	mounts.go, luks.go   the mount table; encryption
//	share_grant.go, share_service.go  the share of a ReadWriteMany file system and the nodes that it admits; its Service
//	share_gateway.go, share_endpoint.go, share_luks.go  a node as the gateway of such shares
//	share_upgrade.go     delaying the driver's stop in an upgrade, until the pods of its shares have reconnected
//	share_mount.go, share_watch.go  a node as their client
package main
