// Package blockrepl holds no code. Its folders are the floors of the replicator, and three features.
//
// # The replicator
//
// The floors are listed from the top. Imports go down only.
//
//	sim/      simulators that try to break the promises
//	plugs/    the list of the features that a server gets
//	front/    requests that drive a server: admin, volumeops, clusterops, door, attach, populate, group
//	operation/ how a command or a query is declared, and called from Go
//	server/   starts, connects and stops the parts of one server
//	cluster/  volumes across servers: dirsync, lifecycle, heal, storage, ...
//	volume/   Volume, Conn and the loop that runs the state machine
//	link/     traffic between servers: peer, relay, resync, scrub, throttle
//	report/   words for the operator: explain, overview, events, ...
//	store/    a server's disks: image, apply, disks, datadir, ...
//	base/     small tools: atomicfile, cert, clock, jobs, term, units, ...
//	core/     decisions, without I/O: replica, roster, wire, placement, ...
//	client/   the library for other programs
//
// The folder snapshot/ gathers the code for snapshots, and so spans three floors: packages pointintime and transfer
// belong to the floor of volume/, package snapshot to that of store/, and package schedule to that of core/.
//
// # Features
//
// A feature has one folder. It imports the replicator, and package plugs lists its operation.Plug.
//
//	backup/           backups, restores and standbys
//	  archive         backups in a directory or a bucket
//	  destination     the cluster's choice of an archive
//	  uploader        sends a running volume to the archive
//	  browse          opens a backup as a read-only disk
//	  restorejob      restores many volumes, as a job of the servers
//	  restorewatch    starts and watches that job from a client
//	  standby         follows the archive of another cluster
//	share/            volumes over NFS, iSCSI and NVMe/TCP
//	  sharespec       checks the definition of a share
//	  provision       creates, changes, removes and lists shares
//	  election        decides which gateway serves a share, without I/O
//	  arbiter         the servers' side of that election
//	  gateway         the side of a host that serves shares
//	  linuxhost       that host's addresses and kernel servers
//	  sharetext       puts a share into words
//	team/             several teams on one cluster
//	  tenancy         projects and their quotas
//	  audit           who has changed what, and who was refused
//
// # Packages for other programs
//
// Packages nbd, journal and blockrepl/client, with nbd/nbdclient, nbd/nbdtest and journal/record, keep their
// import paths and their exported names from release to release. All other packages belong to the program and
// may move.
package blockrepl
