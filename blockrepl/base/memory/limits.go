// Package memory owns the bound on a server's memory for data on its way: requests and records. The bound is the sum of
// the parts below, and each part is one for all volumes and connections. docs/limits.md adds the journal and the checksums.
//
//	Pool     divides a part among volumes, which wait for it
//	Quota    is one connection's use of a Pool
//	Meter    counts a part for which nobody may wait, because the bytes have already arrived
//
// The parts are separate because they wait for each other. A client's request may wait for a tunnel to another server,
// a tunnel's request for the records that a slave receives, and all of them for an applier. Each waits only for the
// parts that follow it below, so there is no cycle, not even between servers.
//
// The package imports nothing of ours, so that package nbd may use it.
package memory

// The parts, in bytes.
const (
	// Requests is the Pool for the reads and writes of this server's NBD clients. Beyond it their sockets are not read.
	Requests = 128 << 20
	// Tunnels is the Pool for the reads and writes that the doors of other servers pass on. Beyond it their tunnels are
	// not read.
	Tunnels = 128 << 20
	// Received is the Meter for the records that have come from peers and that a volume's loop has yet to store. A link
	// waits for the loop of a volume that has more of them than is left.
	Received = 128 << 20
	// Recent is for the newest records, which spare the links and the appliers a read of the journal. Records that are
	// not applied yet may take as much again. Beyond it records are evicted.
	Recent = 32 << 20
	// Applying is the Pool for the large batches that are being written to images. Beyond it an applier waits.
	Applying = 64 << 20
)

const (
	// ConnReserve is what a connection may hold outside its Pool, in bytes, so that its small requests never wait for
	// another connection.
	ConnReserve = 512 << 10

	// A Pool has a spare of 1/spareDivisor of its size, and lends at most 1/loanDivisor of what is left of that at once.
	spareDivisor = 4
	loanDivisor  = 4
)
