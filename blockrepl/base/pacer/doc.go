// Package pacer divides a server's time between its clients and its copiers. A copier is background work that moves
// data, such as a resync, a restore or a scrub.
//
// All volumes of a server share its links, its journal and its processors, and each of those is a queue. A lone small
// write waits behind everything that is in flight. So this package bounds the work where it enters, at a Gate, and
// the queues stay short on every server that the work passes. It needs no rate in bytes per second: it measures how
// long work takes, and adds pauses in proportion.
//
// Each server sees the writes of all its volumes in its journal, wherever their clients and masters are, and counts
// its own reads. It also reports its quiet volumes to the other members of a busy volume, because those servers may
// not hold the quiet volumes.
//
// # Clients
//
// A volume is quiet if it writes but has little in flight, and otherwise busy. While a quiet volume writes, busy
// volumes proceed in time slices. A time slice admits one window of requests and ends when they are done. A pause
// follows, in which the quiet volumes have the servers to themselves:
//
//	busy    ████████        ████████        ████████
//	quiet   |       ||||||||        ||||||||        ||||||||
//
// A client's request waits only while another volume is quiet. It then waits only for its own volume's earlier
// requests and for a bounded time, so a stalled volume holds back no other. A request that is larger than the window
// has a time slice to itself.
//
// # Copiers
//
// Every copier has a Gate of its own, with a Rank (priority), and asks the Gate before each step. How much the copier
// is slowed depends on the rest of the server:
//
//	no client, no higher rank   not at all: the copier runs as fast as the hardware
//	clients make few requests   it keeps one window in flight, which ends well before their next request
//	clients make many           it also pauses for the time that they need, at most half
//	a higher rank is at work    it gets an eighth of the time that it would otherwise have
//
// Copiers of one rank share that time. Together they never get less than a sixteenth of it. No copier waits for
// another's progress, so a hung disk or peer stops only the copier that uses it.
//
// The operator may also cap the rate at which the server sends their data (cap.go).
//
// crowd.go, time_slices.go, duty.go and demand.go decide, and are pure. server.go, gate.go and catchup.go add the clock,
// the locks and the waiting. The package starts no goroutine.
package pacer
