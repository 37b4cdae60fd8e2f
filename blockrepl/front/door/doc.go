// Package door keeps an NBD client connected to a volume while the volume's servers fail and change.
//
// A [Disk] stands between one NBD connection and one [Upstream] to a member: this server's own copy, called
// directly, or another server's, through a tunnel. When the upstream ends or stalls, the Disk opens another and
// resends the unanswered requests. The client sees a pause and never an error.
//
//	disk.go      the client's requests, and the writes that wait for an upstream
//	failover.go  replaces the upstream, and attaches on the new one
//	group.go     the connections of one client, which move together
//	repeats.go   recognizes a write that QEMU has repeated on a later connection
//	arrival.go   announces a client that has not written yet
//	search.go    chooses a member
//	watch.go     leaves a member that stalls, or that is no longer the nearest
//	suspend.go   carries a Disk across a restart of this server
//	remote.go    the door's end of a tunnel; serve.go the member's end; frame.go the bytes
//
// # A stale write never wins
//
// A write may linger in a frozen door, in the network or in a frozen member, while a second copy completes
// elsewhere and is overwritten. Rules D1 to D8 keep the first copy from taking effect:
//
//   - D1. A door sends no write over an upstream before it has attached there. Every write is thus bound to a
//     generation that any later attachment ends.
//   - D2. Between attaching and the writes, the door asks the kernel whether its client is still connected. A client
//     that moves on after that check attaches later than the door.
//   - D3. An attach request names the door's previous generation, and fails if anyone has attached since. The door
//     then closes the client's connection, even if it has not seen the client leave.
//   - D4. A first request has no previous generation. If it is late or fails, it names the position from before the
//     write arrived, because a client on another host may have left unseen. A prompt one names none: the standby
//     path of a multipath device connects early, and writes after the other path has attached.
//   - D5. A door attaches a client that asks for a takeover before it answers that client, and never asks for the
//     takeover again.
//   - D6. A first request names the client's handshake, and fails if a connection with a later handshake has attached,
//     because the write or the takeover may have lain in the network. Package volume exempts the paths of a multipath
//     device. A client with the export option `reconnects` is disconnected after any attachment since its handshake,
//     which needs no clock and works at members of every release.
//   - D7. Each connection of a client with `reconnects` is an attachment of its own, so a new connection fences the old
//     one at the same door too. For a QEMU without that option, the door compares the writes of both connections.
//   - D8. A door announces a client with `reconnects` when it connects. So a takeover or a rollback shuts that client out
//     even if none of its writes has arrived.
//
// The client's token passes through unchanged. Tokens invented by the door were rejected: they would lock out the
// client's own next token, and the target of a live migration, which connects long before it writes.
//
// A door resumes by the volume's id, and only at a member whose journal includes the client's last completed
// write. So it follows neither a reused name nor the other side of a split brain.
package door
