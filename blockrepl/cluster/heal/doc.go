// Package heal replaces members of volumes: those that are lost, those on a draining server, and those that
// the operator balances. There is no controller. Each server runs a Healer for the volumes that it leads.
//
// # Promise
//
// A volume that can be healed gets a new member within heal_after and ten minutes, plus the time to copy. If it
// cannot, its status names the obstacle. One rule yields this: a member that is out of sync and makes no progress
// is given up, whatever the cause, and whether it is an old member or a new one.
//
// A Healer only starts and cancels moves, and deletes no data. The roster records a move and the master's state
// machine completes it, so the safety of a volume does not depend on this package, and a move survives its master.
// Volumes that need no move cause no messages.
//
// # The walk of a heal
//
// Healer.round in healer.go runs these steps, which README.md explains:
//
//	1  absence.go  every member counts how long the others have been out of sync
//	2  decide.go   heal_after has run out, and the master decides to replace one
//	3  start.go    it waits for a slot, since only a few moves run at a time
//	4  start.go    it asks all servers for their load, and chooses one
//	5  reserve.go  that server tests its disks and reserves space, and then adds the volume, empty
//	6  start.go    the master proposes a roster with the new member
//
// The state machine does the rest: the new member gets the data by an ordinary resync, and further rosters complete the
// move. A drain or a balance enters at step 2 with another cause.
//
// # Words
//
//	roster   a volume's members and in-sync set, as a majority has agreed on them
//	move     the replacement of one member by another
//	slot     the permission to run one move
//	arbiter  the server that grants the slots
//
// # Beside the walk
//
//	progress.go   spares a member that is on its way back
//	slots.go      the arbiter, which grants the slots
//	outage.go     pauses healing if too many servers left at once
//	findings.go   pauses moves while a difference that a scrub found is unrepaired
//	peers.go      the other servers: links, and the operator's commands
//	disks.go      moves between this server's disks, and the copies that fit on none
//	evicted.go    an old member whose copy is not set aside
//	requests.go   requests between servers
//	report.go     moves as status shows them
//	commands.go   drain, heal, balance, and the list of moves
//	toward.go     a move to the server of a volume's writer
//	disk_commands.go  the drain of a disk
package heal
