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
// Volumes at rest cause no messages.
//
// # The walk of a heal
//
// A volume has copies on a, b and c, and c dies. The master a drops c from the in-sync set, and writes continue.
// Healer.round in healer.go runs steps 1 to 5.
//
//	 1  absence.go              every member counts how long c has been out of sync
//	 2  progress.go             a checks that c is not on its way back
//	 3  decide.go               heal_after has run out: a decides to replace c
//	 4  slots.go                a waits for a slot, since only a few moves run at a time
//	 5  start.go                a asks all servers for their load,
//	    placement/replace.go    and chooses d
//	 6  reserve.go              d tests its disks and reserves space,
//	    lifecycle/rejoin.go     and adds the volume, empty (Invite)
//	 7  replica/move.go         a proposes a roster with d as a member without a vote
//	 8  replica/join_resync.go  d joins, and gets the data by an ordinary resync, as after the loss of a disk:
//	    resync/copying.go       d fetches the blocks from a
//	 9  replica/readmit.go      d has caught up;
//	    roster/move.go          further rosters remove c, and admit d to the in-sync set
//	10  travel/fetch.go         d fetches the named bookmarks; a planned move keeps c until then
//	11  lifecycle/follow.go     if c returns, it sets its copy aside for seven days
//
// A move has no copying code of its own. A drain or a balance enters at step 3 with another cause.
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
//	outage.go     pauses healing if too many servers left at once
//	findings.go   pauses moves while a finding of verify stands
//	peers.go      the other servers: links, and the operator's orders
//	disks.go      moves between this server's disks, and the copies that fit on none
//	wire4.go      step 11 without the directory
//	requests.go   requests between servers
//	report.go     moves as status shows them
//	commands.go   drain, heal, balance, and the list of moves
//	toward.go     a move to the server of a volume's writer
//	disk_commands.go  the drain of a disk
//	host.go       the interface to the server
package heal
