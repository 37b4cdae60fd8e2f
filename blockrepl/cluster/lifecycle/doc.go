// Package lifecycle creates, renames, removes and restores volumes while their servers run. Any server
// accepts these commands.
//
//	new ───► living ◄───► removed ───► gone
//	 └─► nothing, if the creation does not commit in time
//
// A command takes effect on all servers of the volume or on none, whichever of them crash, and leaves no
// debris. A server that was down applies the changes it missed when it returns.
//
// Each server keeps a catalog entry (datadir.Entry) for each such volume. The entry is written before the
// change is carried out, so a restart can finish an interrupted change. A creation needs no coordinator
// state: it commits once all founders have the volume, and otherwise each server undoes it on its own. Later
// changes are numbered, and the entry with the higher number wins.
//
//	volumes.go  Volumes: the entries of one server, and locks on names
//	part.go     requests between servers
//	locate.go   finds a volume on other servers, and keeps its name unique
//	presence.go tells a removed volume from one whose servers are away
//	founders.go Muster: a majority of the members founds a volume, and the others follow later
//	create.go   Create: all founders examine the new volume, then add it
//	place.go    choosing servers if the operator names none; evicting a replaced copy
//	birth.go    a new volume on one server, until its creation commits or is undone
//	rename.go   Rename, and how long the old name stays valid
//	table.go    volumes that a table of the configuration makes
//	remove.go   Remove and Restore; the files that are kept in between, and for how long
//	notify.go   sending changes to peers, including those that were down
//	rejoin.go   a server that lost its disk, or is new to a volume
//	files.go    renaming and deleting images
//
// The package reaches its server and the running volumes through [Server].
package lifecycle
