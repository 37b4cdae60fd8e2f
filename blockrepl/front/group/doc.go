// Package group takes snapshots of several volumes at one instant.
//
// # Promise
//
// No snapshot of a group contains a write that began after the completion of a write that another one lacks.
// A client waits for at most replica.FreezeMax at a time, whatever happens to the command, and sees no error.
// Either all volumes get the snapshot or, after a cleanup, none.
//
// # How
//
// Any server can coordinate (group.go). It sends each step to all masters in parallel (round.go), which carry
// it out for their volumes (step.go):
//
//	check   the volume could be frozen now; reports its snapshot of that name
//	grant   the project's quota of snapshots, if there is one, has room until the step end
//	freeze  the master stops numbering changes
//	take    it numbers the snapshot and resumes, unless the freeze has ended
//	undo    it removes this attempt's snapshot
//	end     it resumes, and stops watching the attempt
//
// The coordinator sends take only after every master has confirmed freeze, and a master accepts take only
// while that freeze lasts. So all snapshots of an attempt show the instant between the two steps, even if
// some are missing. Writes wait for two round trips at most, and never for a disk.
//
// Names are resolved once. All later steps and attempts go by the volumes' ids.
//
// The snapshots of an attempt share one time, to the nanosecond, which identifies them. They are ordinary
// records, so slaves of any version with snapshots take them.
//
// The coordinator undoes a failed attempt before it starts the next, or keeps trying in the background. In case it
// dies, each master watches the attempt from freeze until end, and undoes it if a volume lacks its snapshot
// (watch.go). Nothing is stored: if the coordinator dies while it undoes, or all those servers stop within the same
// seconds, part of a group may stay until an operator removes it.
package group
