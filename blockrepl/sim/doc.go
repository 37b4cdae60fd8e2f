// Package sim tries to break the promises: seeded clusters of replication state
// machines (package replica) on model disks and a model network, with one heap
// of events and a virtual clock. Nothing of it is part of the server.
//
// # Promise
//
// A seed is a schedule: the same seed gives the same events, to the last one, on
// every machine. There is no goroutine, no clock and no map order in a run.
//
// # Shape
//
//	Sim       the event heap, the random streams and the recent trace (sim.go)
//	node      one server: the state machine and a model of the code around it (node.go)
//	journal   delayed durability, and the effect of a crash (journal.go)
//	image     page cache, fsync, torn sectors (image.go)
//	frames    real encoding of some frames, and bit flips (bits.go)
//	link      ordered sessions in which some frames may be lost, duplicated or
//	          reordered (net.go); the sender's cursors (stream.go)
//	detour    links of unequal speed, and slaves that pass records on (detour.go)
//	silence   a link's own heartbeat, and the clients' pauses (silence.go)
//	hang      the news that a server's journal hangs (hang.go)
//	copying   the extents of a resync (resync.go)
//	client    writes, reads, fails over and resends (client.go)
//	profile   the parameters that a seed picks for a schedule (profile.go)
//	faults    the named faults (faults.go); loss of acknowledged data (damage.go)
//	rot       unreadable journal records (rot.go)
//	flap      flapping and stalled links, and how long they may block writes (flap.go)
//	sick      images that fail or are full (sick.go)
//	swap      servers that start with the wrong image (swap.go)
//	config    mismatched configurations (config.go)
//	status    checks that "healthy" is true (status.go)
//	operator  promotes, excludes and stops servers, as the commands allow (operator.go)
//	calm      follows status advice after the faults, until all is healthy (calm.go)
//	init      volumes created by command from an image's content (init.go)
//	careless  an operator who ignores warnings, and the loss allowed then (careless.go)
//	timeline  one order of committed records; an accepted loss forks another (timeline.go)
//	change    checks that enough servers accepted each roster in force (change.go)
//	oracle    the promises, during a run and at its end (oracle.go); bounded
//	          memory (held.go); the state machine's invariants after each step (node.go)
//
// # Running
//
//	go test ./blockrepl/sim                                    saved, fixed and fresh seeds
//	go test ./blockrepl/sim -run TestSchedules -length 2m      fresh seeds for two minutes
//	go test ./blockrepl/sim -run TestSchedules -schedules 1000000 -timeout 0 -failures /tmp/failures
//	go test ./blockrepl/sim -run TestSeed -v -seed N [-restless] [-detours] [-off crash,lose] [-faults-for 1s]
//
// To prove that a change preserves behaviour, first write a hash of each schedule's effects and statuses to a
// file, and compare them after the change:
//
//	go test ./blockrepl/sim -run TestTrace -schedules 3000 -write /tmp/sums [-from SEED]
//	go test ./blockrepl/sim -run TestTrace -v -schedules 3000 -compare /tmp/sums [-from SEED]
//	go test ./blockrepl/sim -run TestTrace -seed N [-restless]     where two versions diverge
//
// In one schedule of five the operator is careless. Any loss must then have been announced: the report lists
// every record that a responding server holds and the forced one lacks, the kept side of a split brain loses
// nothing, and abandoned commits are quarantined. Once the faults stop, following status advice must make
// every server healthy.
//
// # Values
//
// A sector of the model volume is eight bytes and holds the ID of the request that wrote it, so a read
// reveals which write it saw. The ID is also stored in the record's time field, which the state machine
// passes through, so the oracle can identify zeroes and trims too.
package sim
