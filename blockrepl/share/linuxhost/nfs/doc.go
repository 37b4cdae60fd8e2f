// Package nfs exports a device by NFS 4.1 and 4.2, with the kernel's nfsd.
//
// Each share has a network namespace, and so an nfsd and a grace period of its own. The host's own nfsd, its exports and
// its rpcbind are not involved. Clients mount ADDRESS:/, which is the root of the volume's file system. The server's name
// and the file handles derive from the share's serial, so a takeover looks to a client like a restart of one server.
// The namespace has only loopback, and clients reach it through a relay: relay.go for a share with an address, and package
// linuxhost for one with a port.
//
// nfsd asks a program who may use the export (access.go), and has it keep the list of the clients that may reclaim their
// locks after a restart (tracker.go). This package answers both itself. The programs of nfs-utils were rejected because
// nfsdcld keeps that list in a database on a file system. That database fails when the volume is full, and nfsd waits for
// it while it holds a mutex that all namespaces share. Here the list is in the share's gateway.State (ledger.go).
//
// A takeover keeps opens and locks, if the client returns within the grace period (grace.go). There are no delegations
// (delegations.go). Clients resend their uncommitted writes, because each nfsd has a random write verifier. nfsd's cache of
// replies is lost, so a REMOVE, RENAME or MKDIR that was running during a crash may be executed again, and then fails. Drain
// prevents that in a planned move, unless the request outlasts drainTimeMax.
//
// A client loses its locks only by its own silence (expiry.go), and not by an outage of the gateway (outage.go) or because
// nfsd waits for the volume (backlog.go). Until then the gateway renews the client's lease at nfsd (renewal.go).
//
// All that Withdraw needs is mounted in the share's directory, so it works in a later process too:
//
//	netns    the network namespace
//	nfsd     nfsd's control files
//	pipefs   the pipe through which nfsd asks about its clients
//	volume   the volume's file system
//	device   a symbolic link to the device
//
// If these mounts end with a container, the kernel stops nfsd and removes the namespace.
package nfs
