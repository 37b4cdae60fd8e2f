// Package heal replaces members of volumes: those that are lost, those on a draining server, and those that
// the operator levels. There is no controller. Each server runs a Healer for the volumes that it leads.
//
// A Healer only starts and cancels moves. The roster records a move and the master's state machine completes it
// (roster/move.go), so the safety of a volume does not depend on this package, and a move survives its master.
//
// Volumes at rest cause no messages. A server announces its profile once per link and when it changes, and
// loads are collected only to place a member.
//
//	decide.go     Decide: the next step for one volume; pure
//	outage.go     whether too many servers left at once; pure
//	slots.go      the cluster's limit on moves, and their order; pure
//	directory.go  the other servers: profiles, absences, the operator's orders
//	healer.go     the loop: observes volumes and acts on the decisions
//	start.go      choosing a server and starting the move
//	reserve.go    holding room on the chosen server
//	leftover.go   setting this server's copy aside once it has been replaced
//	requests.go   requests between servers
//	report.go     moves as status shows them
//	commands.go   drain, heal, level, and the list of moves
package heal
