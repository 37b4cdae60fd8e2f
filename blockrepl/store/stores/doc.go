// Package stores keeps everything of a copy on the disk that has its image. A store is a journal with the copies' logs,
// saved states and old contents, and the directories of their checksums and records of changes. Each disk has one, and so
// has the data directory.
//
// # Promise
//
// A disk's speed, space and failure concern only the copies on that disk. A copy keeps its votes when it loses its store.
// A store that has lost an acknowledged record or a vote, or that another data directory has used, is not believed.
//
// # Files
//
//	DIR/blockrepl-ID/store.json   says where the logs are; written last when the store is created, at its first use
//	DIR/blockrepl-ID/journal/     package journal
//	DIR/blockrepl-ID/sums/        package sums
//	DIR/blockrepl-ID/changes/     package changes
//	DIR/blockrepl-ID/stamps/      with journal = PATH: a file for each copy (stamps.go)
//	PATH/blockrepl-ID/journal/    with journal = PATH: the logs and saved states; the old contents stay in DIR
//	PATH/blockrepl-ID/*.stamped   an empty file for each copy that must have a file in stamps/
//
// # Anchors
//
// The data directory's journal has a log for every volume. If the copy lies in a disk's store, that log is an anchor: its
// records mean nothing, and its metadata names the store (datadir.Home) and repeats the saved state as of the last vote.
// A batch with a new vote is synced in the store, then in the anchor, and only then reported. Records and checkpoints never
// touch the data directory. Without its store a volume runs on its anchor ("detached"), and can vote as a witness.
// While a volume's only member is distrusted, its anchor does not change, so that the right disk is believed when it returns.
//
// The link of an image and the anchor change independently, and any combination of them is a whole copy. A copy of release
// 0.5.0 has its image on a disk and no anchor, until package relocate has moved its log.
//
// Rejected: votes in the store alone. Two copies and a witness would then need an operator after a disk's failure.
//
// # Shapes
//
//	store.go    Store: one opening of a store; a disk that returns gets a new one
//	layout.go   the directories of a store
//	files.go    file calls that end when the store is closed
//	scratch.go  temporary files for the views of snapshots
//	set.go      Set: opens and closes the stores for the disks' probes
//	relog.go    moves the logs of a closed store when its key journal changes
//	offline.go  finds the logs of a stopped server
//	anchor.go   Anchor: the votes in the data directory
//	resume.go   compares a log with its anchor, and replaces a lost log
//	stamps.go   exposes a disk that went back in time without its logs
//	transit.go  marks the two logs of a move, so that a recovery can tell which was in use
//	inherit.go  gives a recovered volume the last writes and the snapshots of its image
//	rescue.go   notices deleted files, and replaces the store
//	sweep.go    deletes the logs that no copy uses
//	stray.go    judges the logs that no anchor names
//	drained.go  closes the store of a drained disk
//	space.go    the free space of a store
//
// One goroutine for each open store of a disk waits for the failure of its journals.
package stores
