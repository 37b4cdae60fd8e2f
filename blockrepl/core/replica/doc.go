// Package replica is the replication state machine of one volume on one server. Step takes the time and one
// event and returns the effects for its caller, the shell, to carry out. The package has no goroutine, clock,
// randomness, socket, file or lock, and never depends on map order, so any schedule of events can be replayed
// from a seed and every rule can be tested by a script.
//
// # The walk of a write
//
//	step.go     Step, advance: every event begins and ends here
//	write.go    submit, order: the master numbers a client's change (a slave forwards it: forward.go)
//	store.go    push, stream, flush: the record goes to the slaves and to the journal
//	append.go   onAppend, ackDurable: a slave stores and acknowledges it
//	commit.go   onAck, commitMore, complete: the master commits it and answers the client
//
// The image is updated afterwards (Apply, Applied), and reads wait for it (reads.go).
//
// A command's record takes the same path, but is never queued or sent again (confirm.go, command.go).
//
// # Mastership
//
// Package roster defines which server may lead (rules R1 to R10). Rules M1 to M14 are in README.md. A
// server is a slave until it wins an epoch:
//
//	takeover.go   notices that no master leads
//	promote.go    polls the peers, for a takeover or the operator's command
//	candidate.go  requests promises; a restarted master begins here
//	elect.go      begins the epoch, after fetching any longer journal tail (adopt.go), and starts serving
//	join.go       joins each slave at the last common record
//	master.go     runs the master's timers, and steps down
//	change.go     changes the roster, for exclude.go, readmit.go, member.go and options.go
//
// handover.go replaces a live master, split.go detects and resolves a split brain, and resync.go rebuilds an
// image when the records it needs have been trimmed. silence.go handles a silent host, and quiesce.go
// stops the timers of an unused volume.
//
// # Subpackages
//
// Subpackages make the decisions that need only a few facts: epochs finds where two journals diverge, memory
// detects lost data, probation decides on readmission, promotion judges a promotion, and health derives the
// status and advice for the operator.
package replica
