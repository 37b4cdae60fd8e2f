// Package limited implements doors (gateways) that may open only some volumes.
//
// The host of such a door is not trusted, so the door is no member of the cluster. It has no link, and therefore no
// vote, no directory and no way to relay a command. Its certificate (cert.Limit) opens only connections of
// cert.DoorProtocol, and the server at their other end checks every request against it.
//
//	protocol.go  the questions and their answers
//	cluster.go   the door's end: it finds servers and volumes
//	host.go      a server's end: it answers, and remembers the doors that it has seen
//	tunnel.go    a server's checks on a tunnel
//	status.go    the part of the status that a door may see
package limited
