// Package limited implements doors (proxies) that may open only some volumes.
//
// The host of such a door is not trusted, so the door is no member of the cluster. It has no link, and therefore no
// vote, no directory and no way to relay a command. Its certificate (cert.Limit) opens connections of
// cert.DoorProtocol, and the server at their other end checks every request against it. A door with an operator's
// rights also sends its host's commands to the servers, as any operator does from another host.
//
//	protocol.go  the questions and their answers
//	cluster.go   the door's end: it finds servers and volumes
//	commands.go  the door's end: it passes commands on
//	host.go      a server's end: it answers, and remembers the doors that it has seen
//	tunnel.go    a server's checks on a tunnel
//	teams.go     the projects' shares of a door's connections
//	status.go    the part of the status that a door may see
package limited
