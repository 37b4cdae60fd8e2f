// Package lifecycle creates, renames, removes and restores volumes while their servers run. Any server
// accepts these commands.
//
//	new ───► living ◄───► removed ───► gone
//	 └─► nothing, if the creation does not commit in time
//
// A command changes the volume's entry in the cluster's directory (package core/directory, rules N1 to N6), and
// each member follows that entry, at once or when it returns. A command that is interrupted is finished or undone.
//
// The directory owns the names. The names in a server's catalog (its own list of volumes) only record how far its copy
// has followed: they locate the image and the journal before any link is up.
// They flow back (inherit.go) only if the directory lacks a change, after a crash or in the data of 0.2.0.
//
// Each server keeps a catalog entry (datadir.Entry) for each such volume. The entry is written before the
// change is carried out, so a restart can finish an interrupted change. A creation needs no coordinator
// state: it commits once all initial members have the volume, and otherwise each server undoes it on its own. Later
// changes are numbered, and the entry with the higher number wins.
//
//	volumes.go  Volumes, and its locks on names
//	catalog.go  the entries of one server
//	counts.go   limits on the number of volumes
//	part.go     calls between servers
//	identify.go Identify: which volume has a name
//	find.go     Locate: which servers have a volume
//	claim.go    taking a name at a majority of the cluster
//	initial_members.go ChooseInitialMembers: a majority of the members creates a volume, and the others follow later
//	create.go   Create: all initial members examine the new volume, then add it
//	place.go    choosing servers if the operator names none; evicting a replaced copy
//	add.go      a new volume on one server, until its creation commits or is undone
//	rename.go   Rename, and how long the old name stays valid
//	section.go    whether a section of the configuration may create its volume
//	remove.go   Remove; the files that are kept, and for how long
//	discard.go  Expire; deleting those files for good
//	restore.go  Restore
//	copies.go   which members still keep a removed volume
//	namesakes.go which of several removed volumes had a name last
//	keeper.go   lists volumes in the directory, and notices where this server lags behind it
//	follow.go   applies the directory to this server's copy
//	inherit.go  changes that only the catalog has
//	unlisted.go volumes that the directory lacks
//	invite.go   a server that is to become a member
//	rejoin.go   a member that lacks its volume, as after the loss of its disk
//	files.go    renaming and deleting images
//
// The package reaches its server and the running volumes through [Server].
package lifecycle
