// Package server replicates volumes between servers. It is the shell around the state machine of package
// replica: the goroutines, disks and links that execute its decisions.
//
// # Promise
//
// A write whose Done was called with nil is fsynced in the journal of every in-sync server, is ordered
// identically on all servers, and is visible to every later read. A request that cannot proceed (no master,
// fenced, stopping) never gets an error reply: it waits, and eventually its connection is closed. A disk
// failure takes this server out of the volume until a restart, unless the image is on one of Options.Disks;
// the status and the log show the reason.
//
// # What it does not promise
//
// It decides nothing about numbers, epochs or in-sync sets, and the safety of writes depends on no timer
// here. Promotion needs an operator unless on_degraded = majority.
//
// # Shapes
//
//	Server ─┬─ Volume … one for each volume: loop, committer, applier, checkpointer
//	        │    ├─ replica.Replica   decides; owned by the loop
//	        │    ├─ journal.Log       records, on disk; ring: the newest in memory
//	        │    ├─ image.Image       the bytes that clients read
//	        │    ├─ timeline.Timeline snapshots and history
//	        │    ├─ archiver.Archiver sends to the archive
//	        │    └─ Conn …            one for each client's connection
//	        ├─ peer.Link …  one for each other server: reader, writer, watch
//	        ├─ datadir.Dir  the server's identity and each journal's high-water mark
//	        ├─ disks.Set    the disks of the images; disks.Keeper brings back the copies of one that fails
//	        └─ space.Watch  free space for new writes
//
// # Files
//
// A write enters in conn.go (Conn.Submit) and waits in the inbox. loop.go steps the state
// machine, hands the record to packages apply and peer, and calls Done.
//
//	server*.go    startup, shutdown, the catalog, the cluster's servers
//	config_*.go   volumes defined by [[volume]] tables
//	volume*.go    opening, reopening, renaming and stopping a volume
//	conn*.go      client connections and reads
//	published.go  the loop's state, as other goroutines see it
//	sweep.go      timeouts and housekeeping, once a second
//	command.go, resize.go, verify.go                the operator's commands
//	status.go, metrics.go, reporter.go, events.go   reports to the operator
//	for_X.go      the adapter for package X. for_directory.go also serves trust, for_space.go overcommit and
//	              reclaim, and for_timeline.go past and travel
//
// Package timeline has a volume's snapshots, history and old contents, and package archiver sends it to
// the archive. Package relay carries commands between servers. Package refill, above this one,
// implements clone, rollback, restore and init.
//
// # Goroutines
//
// Each is documented at the type that starts it and waits for it. Locks are leaves: except for the image's,
// none is held across I/O, a channel send or a callback.
package server
