// Package blockrepl replicates volumes between servers: it is the shell around the
// state machine of package replica, which decides; here are the goroutines, the
// disks and the network that carry out what it decides.
//
// # Promise
//
// A write whose Done was called with nil is fsynced in the journal of every
// in-sync server, has its place in one order that is the same everywhere, and is
// what every later read sees, on every server. A request that cannot be decided
// (no master, fenced, stopping) is never answered with an error: it waits, and
// then its connection is closed without a reply. What fails on this server's disks
// ends its part in the volume, with the reason in status and log, until a restart.
//
// # What it does not promise
//
// It decides nothing about numbers, epochs or sets; no timer here is needed for a
// write's safety. Nobody is promoted without an operator, but with on_degraded = majority.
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
// Each is named at the type that starts it and waits for it. Locks are leaves:
// none is held over I/O, a channel send or a callback, but the image's own.
package blockrepl
