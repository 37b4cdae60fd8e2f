// Package blockrepl replicates volumes between servers. It is the shell around the state machine of package
// replica: the goroutines, disks and links that execute its decisions.
//
// # Promise
//
// A write whose Done was called with nil is fsynced in the journal of every in-sync server, is ordered
// identically on all servers, and is visible to every later read. A request that cannot proceed (no master,
// fenced, stopping) never gets an error reply: it waits, and eventually its connection is closed. A disk
// failure takes this server out of the volume until a restart; the status and the log show the reason.
//
// # What it does not promise
//
// It decides nothing about numbers, epochs or in-sync sets, and the safety of writes depends on no timer
// here. Promotion needs an operator unless on_degraded = majority.
//
// # Shapes
//
//	Server ─┬─ Volume … one for each volume: loop, committer, applier, checkpointer
//	        │    ├─ replica.Replica   decides; the loop's alone
//	        │    ├─ journal.Log       records, on disk; ring: the newest in memory
//	        │    ├─ image.Image       the bytes that clients read
//	        │    └─ Conn …            one for each client's connection
//	        ├─ peer.Link …  one for each other server: reader, writer, watch
//	        ├─ datadir.Dir  who this server is, and what each journal once held
//	        └─ space.Watch  how much may still be promised
//
// # The walk of one write
//
//	conn.go     Submit: record made and compressed in the caller's goroutine
//	inbox.go      gathers what comes while the loop is busy
//	volume.go     the loop: Step for each event, publish, carry out
//	loop.go    journal first, then messages, records, completions
//	apply         Writer: to the journal; waits for the fsync
//	peer          Writer: the same bytes to each peer      for_peer.go  the peer's answer
//	apply         Applier: committed, to the image
//	conn_set.go    Done
//
// conn_read.go has reads, for_resync.go what package resync needs to copy, compare and mend,
// verify_finding.go what a comparison found, resize.go a new size, status.go and measured.go what
// package admin shows to people beside the View of a volume.
//
// # Goroutines
//
// Each is documented at the type that starts it and waits for it. Locks are leaves: except for the image's,
// none is held across I/O, a channel send or a callback.
package blockrepl
