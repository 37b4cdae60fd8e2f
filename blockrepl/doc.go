// Package blockrepl holds no code. Its folders are the floors of the replicator, from the top. Imports go
// down only.
//
//	sim/      simulators that try to break the promises
//	front/    requests that drive a server: admin, door, populate, group
//	server/   starts, connects and stops the parts of one server
//	cluster/  volumes across servers: dirsync, lifecycle, heal, storage, ...
//	volume/   Volume, Conn and the loop that runs the state machine; archiver
//	link/     traffic between servers: peer, relay, resync, scrub, throttle
//	report/   words for the operator: explain, overview, events, ...
//	store/    a server's disks: image, apply, disks, archive, ...
//	base/     small tools: atomicfile, clock, loglimit, pending, units, ...
//	core/     decisions, without I/O: replica, roster, wire, placement, ...
//	client/   the library for other programs
//
// The folder snapshot/ gathers the code for snapshots, and so spans three floors: packages pointintime and transfer
// belong to the floor of volume/, package snapshot to that of store/, and package schedule to that of core/.
//
// # Packages for other programs
//
// Packages nbd, journal and blockrepl/client, with nbd/nbdclient, nbd/nbdtest and journal/record, keep their
// import paths and their exported names from release to release. All other packages belong to the program and
// may move.
package blockrepl
