// Package terms keeps the history of volume names, and answers which volume a name and a time mean. It does no I/O.
//
// People know a disk by its name. Behind the name, volumes replace each other: by a rename, a restore, an activation
// or a recovery. A term is a period in which one volume had one name and was in force.
//
// # Promise
//
// A name and a time give the volume that the clients of that name saw then, or a refusal that lists the candidates.
//
// # Rules
//
//   - H1. Each volume has a log of events, and each event begins or ends one of its terms. Record adds a change of the
//     name, and Merge joins the logs of several servers. Complete adds the events that a description implies, because
//     release 0.4.0 and older record none.
//   - H3. History.Resolve and History.Names choose among archived volumes, and nothing else does. Where two sites both
//     wrote, the later activation wins from its moment on. The other side is reached by its id, and the answer names it.
//   - H4. History.Dependents lists the states of living volumes that may resolve into another volume's backups.
//
// A lost cluster cannot record that its volumes have ended. So a term also ends when a later generation of its family
// is activated, or when a volume of the same descent takes the name and the old volume gives no sign of life after that.
// A restored copy that has run beside its original takes the name only in its own cluster.
//
// # Files
//
//	event.go     the log of one volume: recording, merging and deriving events
//	history.go   the terms of all volumes, and where they end each other
//	copies.go    restored copies that ran beside their originals
//	reader.go    what the reading cluster knows of its own volumes
//	resolve.go   the answer for one name or id
//	names.go     the answers for all names, and what may be deleted
//	words.go     refusals and notes
package terms
