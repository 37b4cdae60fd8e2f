// Package browse opens moments of the archive as read-only disks, without restoring them.
//
// A request names a volume and a moment as a restore does, and package restorer plans it as a restore. The server needs
// no copy of the volume, only access to the archive. Like a restore, it keeps pruning from deleting what it
// reads, and writes to the archive only for that and to mark a damaged chunk.
//
// Every request is resolved to a pin (pin.go), a name that means the same bytes for ever. All connections with one pin
// share one [restore.View] (library.go), which outlasts the last of them by a minute, so a reconnect downloads nothing
// again. disk.go serves a connection.
package browse
