// Package volume runs the volumes of one server. It is the shell around the state machine of package replica: the
// goroutines, disks and links that execute its decisions. The controllers in cluster/ import it, and it knows none
// of them.
//
// # Promise
//
// A write whose Done was called with nil is fsynced in the journal of every in-sync server, is ordered
// identically on all servers, and is visible to every later read. A request that cannot proceed (no master,
// fenced, stopping) never gets an error reply: it waits, and eventually its connection is closed. A disk
// failure takes this server out of the volume until a restart, unless the image is on one of Host.Disks;
// the status and the log show the reason.
//
// # What it does not promise
//
// It decides nothing about numbers, epochs or in-sync sets, and the safety of writes depends on no timer
// here. Promotion needs an operator unless on_degraded = majority.
//
// # Shapes
//
//	Host ─── Volume …  one for each volume; the Host has what they share: links, journal, disks
//	          ├─ replica.Replica   decides; owned by the loop
//	          ├─ journal.Log       records, on disk; ring: the newest in memory
//	          ├─ image.Image       the bytes that clients read
//	          ├─ pointintime.Service snapshots and history; package transfer fetches missing snapshots
//	          ├─ Tailer            reads the journal for a feature, such as backups
//	          └─ Conn …            one for each client's connection
//
// # Files
//
// A write enters in conn.go (Conn.Submit) and waits in the inbox. loop.go steps the state
// machine, hands the record to packages apply and peer, and calls Done.
//
//	host.go, set.go                      the server's volumes: adding, replacing and ending one
//	open.go, reopen.go, image.go         opening a volume and its image; sums.go and snapshot_store.go open the rest
//	conn*.go                             client connections and reads
//	state.go                             State: the loop's position, as other goroutines see it
//	sweep.go, missing.go, full.go        timeouts, deleted files and full disks; idle.go slows the sweep of resting volumes
//	command.go, resize.go, verify.go     the operator's commands; also init.go and rollback.go
//	status.go, reporter.go               reports to the operator
//	pipeline.go, messages.go, pace.go    a write's way to the disks and to the peers, and its pace
//	transfers.go, scrub.go               resyncs, and the repair of records and blocks
//	snapshots.go, tailer.go              the volume's past, and the reader of its journal
//
// # Locks
//
// Locks are leaves: except for the image's, none is held across I/O, a channel send or a callback.
package volume
