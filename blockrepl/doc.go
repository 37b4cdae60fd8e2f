// Package blockrepl holds no code. Its folders are the floors of the replicator, and three features.
//
// # The replicator
//
// The floors are listed from the top. Imports go down only. README.md has a line for each package.
//
//	sim/        simulators that try to break the promises
//	plugs/      the list of the features that a server gets
//	front/      requests that drive a server: admin, volumeops, clusterops, door, attach, populate, ...
//	operation/  how a command or a query is declared, and called from Go
//	server/     starts, connects and stops the parts of one server
//	cluster/    volumes across servers: dirsync, lifecycle, heal, storage, ...
//	volume/     Volume, Conn and the loop that runs the state machine
//	link/       traffic between servers: peer, relay, resync, scrub, throttle
//	report/     words for the operator: explain, overview, concern, events, ...
//	store/      a server's disks: image, apply, disks, datadir, ...
//	base/       small tools: atomicfile, cert, clock, jobs, term, units, ...
//	core/       decisions, without I/O: replica, roster, directory, wire, finding, ...
//	client/     the library for other programs
//
// The folder snapshot/ gathers the code for snapshots, and so spans three floors: packages pointintime and transfer
// belong to the floor of volume/, package snapshot to that of store/, and package schedule to that of core/.
// Package report/status asks the whole server and its plugs, so it belongs to the floor of operation/.
// Packages base/backoff and base/parse import nothing of ours, so the client may use them too.
//
// # Features
//
// A feature has one folder, whose README.md has its packages, walks and rules. The package at the top of the folder
// declares the feature's operations in an operation.Plug, which package plugs lists.
//
//	backup/     backups, restores and standbys
//	share/      volumes over NFS, iSCSI and NVMe/TCP
//	team/       projects, their quotas, and the audit trail
//
// A feature imports the replicator. Of the floors, only plugs, server, front/admin/web and sim may import a feature.
//
// # Packages for other programs
//
// Packages nbd and journal, with nbd/nbdclient, nbd/nbdtest and journal/record, keep their import paths and their
// exported names from release to release. Package blockrepl/client keeps the names that the manual shows. All other
// packages belong to the program and may move.
package blockrepl
