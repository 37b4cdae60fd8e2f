// Package election decides which gateway serves a share. It does no I/O, and reads no clock.
//
// Whoever holds the volume is the gateway; there is no second election. Each gateway has a [Gateway] for every share,
// and sends its [Report] twice a second. The volume's master has a [Master], which answers with an [Order]. A Master
// stores nothing: the next master learns all that it needs from the volume's client map and from the next reports.
//
//	Idle ──take──► Taking ──committed──► Exporting ──► Exported, and answering while it is confirmed
//	  ▲              │ failed                │             │ yield, lost, failed, stopped, removed
//	  └──────────────┴─────── Releasing ◄────┴─────────────┘
//
// The volume's fence alone keeps the data safe. The times in limits.go decide only how long clients wait.
//
// # Rules of a gateway
//
//   - G1. It takes the volume only on the master's order, and exports it only after the takeover has committed.
//   - G2. It answers at the share's address only under a lease, which counts from the sending of the report that the
//     master has confirmed. When the lease ends, the gateway falls silent but keeps the export, so that it can resume.
//   - G3. It falls silent before it gives up a volume that it has lost or that has failed, so that no client sees an
//     error. In a planned release the host does that, after it has answered the running requests.
//   - G4. It ignores the answer to a report that it sent before its last change of phase.
//   - G5. After a failure it gives the volume up, and waits before it offers itself again. The wait doubles each time.
//   - G6. A takeover that commits late still makes it the holder, because the previous holder is fenced by then.
//
// # Rules of the master
//
//   - G7. It gives orders only under its lease, and confirms only the tenure of the volume's newest attachment.
//   - G8. A new holder may answer only when every earlier holder has reported that it is silent, or when that holder's
//     lease has ended. A new master assumes that its predecessor renewed such a lease at the last moment.
//   - G9. One gateway at a time has the order to take the volume. The order passes on if that gateway fails, falls
//     silent, or is slow while another gateway is ready.
//   - G10. The volume is free when its holder has let go, or has not reported for lossTimeout. A master that is new, or
//     was without its lease, first collects reports for gatherTime. A new master waits no longer than that for a holder
//     whose server is gone too.
//   - G11. No gateway is ordered to take the volume from a client that is no gateway, or during a rollback.
//   - G12. A working share moves only if another gateway can do better: on the operator's command, off a server that
//     stops or is cordoned, or off a holder that has an obstacle, does not finish its export, or cannot reach the
//     clients. It never moves back by itself. A cordon moves no share to a gateway that has failed lately.
//   - G13. A holder counts as cut off from the clients only if it misses them in missesMin further probes while another
//     gateway reaches them. So clients that are switched off move nothing.
//   - G14. The best gateway reaches the clients, is not cordoned, has not failed lately, and runs on the master's host
//     or else beside a copy. A hash of the volume and the gateway breaks ties, which spreads the shares.
//   - G19. A new master completes the operator's move. It learns the target from the gateway that has yielded.
//
// # Rules for two sites
//
//   - G16. A gateway claims the address only just after it has searched in vain for a stranger, which is any other host
//     that answers there. A stranger that outlasts the lease of an earlier holder must stay silent for strangerKept.
//   - G17. A holder that finds a stranger falls silent at once if it was cut off from its clients lately, because they may
//     have gone to the stranger. It also leaves the address to a lasting stranger unless clients are connected. While it is
//     cut off, or has had no connection for returnWait, its host searches before it answers a new connection.
//   - G18. The master confirms no holder of a volume that another cluster has taken over, and orders no takeover.
//
// # Files
//
//	messages.go  what gateways and servers send each other
//	encode.go    the encoding of a Definition
//	gateway.go   Gateway: taking, exporting, answering and releasing
//	clients.go   what a gateway knows of the clients: their connections, and whether it reaches them
//	stranger.go  other hosts at the share's address
//	master.go    Master: reports, the holder, and orders
//	choose.go    which gateway takes the volume, and when a share moves
//	presence.go  which clients wait for the share
//	leases.go    the news of expired NFS clients
//	status.go    what the operator sees
//	limits.go    times and bounds
package election
