// Package detour makes each record leave the master once, while the master's link limits the writes. The master sends a
// frame to one slave, the relay, which passes the records on to the other slaves, the targets. The slaves in sync take
// turns as the relay, so that each passes on as many bytes.
//
//	master                         relay                        target
//	  ├── PassOn: records 7..9 ─────►├── Passed: records 7..9 ────►│
//	  ├── Detour: 7..9 come via the relay, and 9 has this sum ────►│ an Append of 7..9
//
// The state machine sees the same Appends, in the same order, as without detours. Each slave acknowledges to the master
// itself (rule M5).
//
// # Rules
//
//   - A target uses passed records only if the master has announced them on its own link: that relay, that epoch, those
//     numbers, and the last record's checksum, which covers all the others. The commit number comes from the master alone.
//   - A target holds later frames back until the announced one has come, so it never asks for records that are on their way.
//   - A relay declines a frame that would wait much longer there than at the master. A target waits for a bounded time,
//     which starts anew while the master or the relay says that the records are queued. Either then sends Missed. The master
//     sends the records itself, and shuns that relay for a time that doubles.
//   - If that fails too, the target drops the announcement. Its state machine sees a gap, and asks as for any lost frame.
//   - A lone write goes directly, because a further hop would only delay it.
//
// The package has no I/O, clock or goroutine; package peer and the simulator drive it. A [Router] is the master's part,
// [Pass] the relay's, and a [Merger] the target's.
//
// # Rejected
//
// A fixed chain of slaves: one slave would send everything, and its failure would need a change of the roster.
// Passed records that count without an announcement: any linked server could then speak for the master, and a slave
// that is cut off from its master would seem to hear it.
package detour
