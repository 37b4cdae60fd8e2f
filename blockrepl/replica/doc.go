// Package replica is the replication state machine of one volume on one server. Step takes the time and one
// event and returns the effects for its caller, the shell, to carry out. The package has no goroutine, clock,
// randomness, socket, file or lock, and never depends on map order, so any schedule of events can be replayed
// from a seed and every rule can be tested by a script.
//
// # The way of a write
//
//	write.go    submit: a client of this server asks; complete: it is answered
//	number.go   order: the master gives the write its number
//	forward.go  forward: a slave sends it to the master, whose onForward orders it
//	store.go    push: it is a record, stored here, and streamed to the slaves
//	slave.go    onAppend: a slave takes the record; ack.go: and acknowledges it
//	change.go   commitMore: every server that writes wait for has it
//
// The image is updated afterwards (Apply, Applied), and reads wait for it (reads.go).
//
// # Who leads
//
// Package roster defines which server may lead (rules R1 to R10). Rules M1 to M11 are in ARCHITECTURE.md. A
// server is a slave until it wins an epoch:
//
//	candidate.go  asks for promises: after a start, for people, or since nobody leads (takeover.go)
//	elect.go      begins when they are enough, and nobody is to be waited for
//	adopt.go      fetches first what others hold beyond this journal's end
//	master.go     begins the epoch, and serves when its record is committed
//	progress.go   brings each slave to the common history, and on
//	change.go     changes the roster, for exclude.go, readmit.go, member.go and options.go
//
// handover.go replaces a live master, split.go detects and resolves a split brain, and resync.go rebuilds an
// image when the records it needs have been trimmed.
//
// # What stands alone
//
// Subpackages make the decisions that need only a few facts: epochs finds where two journals diverge, memory
// detects lost data, probation decides on readmission, promotion judges a promotion, and health derives the
// status and advice for the operator.
package replica
