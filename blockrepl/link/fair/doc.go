// Package fair keeps busy volumes from starving quiet ones.
//
// All volumes of a server share its links, its journal and its processors, and each of those is a queue. A lone small
// write waits behind everything that is in flight. So this package bounds the work where it enters, and the queues
// stay short on every server that the work passes.
//
// A volume is quiet if it writes but has little in flight, and otherwise busy. While a quiet volume writes, busy
// volumes and background work proceed in turns. A turn admits one window of requests and ends when they are done. A
// rest follows, in which the quiet volumes have the servers to themselves:
//
//	busy    ████████        ████████        ████████
//	quiet   |       ||||||||        ||||||||        ||||||||
//
// Each server sees the writes of all its volumes in its journal, wherever their clients and masters are. It also
// reports its quiet volumes to the other members of a busy one, which may not have them.
//
// # Promises
//
// Nothing waits unless another volume is quiet. A request waits only for its own volume's earlier requests and for a
// bounded time, never for another volume's progress, so a stalled volume holds back no other. A request that is
// larger than the window has a turn to itself. Busy volumes do not restrain each other without a quiet one.
//
// crowd.go and turns.go decide, and are pure. fair.go and gate.go add the clock, the locks and the waiting. The package
// starts no goroutine.
package fair
