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
//	view.go      notes when that client first reads data
//	departure.go tells the volume that a client has left
//	origin.go    keeps two clients with one default name apart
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
// # Who a client is
//
//   - D9. QEMU reconnects only with its next request. So its attachment stays, whatever its connections do, until the
//     client says goodbye, closes its side, or its process has ended. A connection that a server closes ends nothing.
//   - D10. On a unix socket, a client that may reconnect is a process. The server gives the process one token, above all
//     that the records have for its name, and binds it to the volume's id. The daemon keeps both across its restarts.
//     A token for each connection was rejected: it would lock out the target of a live migration, which connects long
//     before it writes.
//   - D11. Of a door's clients that share a default name, only one writes. That covers all clients on the door's host,
//     because their default name ends in the server's id. On a shared volume, a process of rule D10 has a name of its own.
//   - D12. The first request to attach of a client with a token and an arrival names the commit number at the client's
//     first read past the first sector. It fails if another client has written since. That read waits until the number
//     is committed with the arrival.
//   - D13. After `volume expect`, the next process of rule D10 that opens the volume arrives as a successor before it is
//     served. It may then follow a holder of any name, and rule D11 does not apply to it.
//
// A door resumes by the volume's id, and only at a member whose journal includes the client's last completed
// write. So it follows neither a reused name nor the other side of a split brain.
package door
