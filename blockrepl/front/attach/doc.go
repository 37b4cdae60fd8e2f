// Package attach connects a volume to the kernel's NBD driver and keeps it connected across failovers.
//
// [Run] negotiates with a server and passes the socket to the kernel over netlink, so no I/O flows through
// this process (layer.go is the exception). When the connection dies or the server hangs, it connects to
// the next server, and the kernel resends the unanswered requests. Each connection carries a higher token,
// so a write that is stuck in an old server cannot overwrite a newer one. A device that has lost its volume
// gets no connection again, not even from a later process (client.Tenure). Neither Run nor [Detach] detaches
// a device that is in use; [Cut] does.
//
//	attach.go, run.go    options; the start and the end of Run
//	keep.go, offer.go    the main loop, which replaces dead connections
//	sendbuffer.go        why a send must never wait
//	servers.go, dial.go  choosing a server and negotiating with it
//	connections.go       several connections to one server
//	tenure.go            keeping the tenure across restarts, and ending when the volume is lost
//	silence.go, size.go  leaving a hung server; growing with the volume
//	layer.go             a writable overlay on a snapshot
//	local.go             devices with a fixed token on this host's server, for the CSI driver
//	held.go, zeroes.go   devices that wait for ever and end only on request, for shares
//	detach.go, users.go  detaching, and finding the users of a device
//	shutdown.go          releasing the volumes of containers when the host shuts down
//	netlink.go           the driver's netlink interface
//	device.go, free.go   devices in sysfs; find.go looks one up for other packages
//
// The goroutine that calls Run owns all state. Others watch for dead links and a larger volume, and report
// over channels.
package attach
