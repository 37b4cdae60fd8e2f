// Package throttle holds the clients of a volume, on all servers together, to its limits of requests and bytes per
// second.
//
// Each server has one [Gate] for the volume, and each client connection a [Flow] through it. A request waits at the
// gate before the volume sees it, so no timeout of the volume runs, and no buffer or lock of it is held. Package
// bucket divides the tokens among the clients.
//
// Only the master's bucket fills with time. Another server borrows from it, a little ahead of its clients, so a
// request pays no round trip. The master treats a borrower like as many clients as it has. A borrower repeats
// its whole need in every message, so a lost message costs only the tokens in it, and a new master needs no state.
//
// A server that has no link to the master, or no answer for a second, fills its own bucket: its stale and snapshot
// exports must not depend on the master. The limits then hold for each such server by itself.
//
// Rejected: deciding each request at the master, which costs stale reads a round trip; and shares that servers
// compute from each other's reports, which exceed the limit whenever the load moves.
//
// A Gate has no goroutine. Its timer runs only while requests wait or tokens are needed.
package throttle
