// Package events records the events of a server and its volumes, such as a new master, an excluded server or
// a full disk, for operators and monitoring programs.
//
//	story.go   a volume's state machine: the changes of its roster, and its notes → events
//	notes.go   which note is which kind of event
//	actors.go  whose command has caused an event
//	log.go     the newest events and notes; the events also go to a file that outlives a restart
//
// A server logs both its own actions and those it learns of, because the acting server may be gone when the
// log is read. Package client removes the duplicates.
//
// No volume waits for this: an event that cannot be written stays in memory.
package events
