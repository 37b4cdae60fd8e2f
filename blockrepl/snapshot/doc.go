// Package snapshot preserves a volume's contents at its snapshots.
//
// # Promise
//
// The image at a snapshot can be read exactly while the volume is in use, and after a crash at any moment. A
// snapshot is never partly kept: if it cannot be preserved, it is dropped and the reason logged. A named
// snapshot is never dropped for space: the write that needs the space waits.
// Without snapshots the package reads, writes and stores nothing.
//
// # How
//
// Before a 4 KiB block changes for the first time since the newest snapshot, its old content is appended to a
// separate log in the journal, with the number of the record that overwrites it. The image changes once that
// is durable. So a block's content at snapshot S is its first entry in that log with a number above S or, if
// there is none, its content in the image.
//
//	blocks     bitmap of the blocks saved since the newest snapshot  blocks.go
//	pieces     maps byte ranges to records of the log                pieces.go
//	snapshots  the list of snapshots: taking, replay, eviction       snapshots.go
//	Store      saves old contents and drops snapshots                store.go, keep.go
//	View       reads the volume as it was                            view.go, reading.go
//	extentMap  like pieces, but spills to files                      extent_map.go, index.go
//	layout     old contents sorted by offset, for bulk reads         layout.go, layout_builder.go
//	Inventory  the named snapshots, also those that are missing here  missing.go
//	Delta      the blocks of a snapshot, for another server          delta.go
//	Incoming   stores the blocks that come from another server       incoming.go, layers.go
//	Shelved    keeps the logs while the image is the wrong one       shelve.go
//	Found      reads the snapshots of a copy that no longer runs     found.go
//	Verifier   compares their blocks with the old checksums          found_verify.go
//	Check      reads all old contents after a scrub                  check.go
//	Offers     what may go when the server needs space               space.go
//	Compact    frees the contents of removed snapshots               compact.go, waste.go, overlap.go
//	Part       splits a large trim, so that it needs no net space      erase.go
//
// blocks, pieces and snapshots are pure.
//
// For a number S between two snapshots, each byte comes from the newest record that wrote it between the
// lower snapshot and S, or else from that snapshot (moment.go). The volume retains those records while a view
// needs them, or for the length of its history (Store.Trim, history.go).
//
// A restart loses the bitmap and reapplies the records above the checkpoint, so a block may be saved again
// with content that is too new. That is harmless, because the first entry wins.
//
// A snapshot that comes from another server is a layer in a second log: its content in every block that was
// written before the next newer snapshot here, or before the present. Its other blocks are read from that newer state.
//
// # Format
//
// The log's records are ordinary ones, written by this server for itself. They lie in the journal's packed files;
// those that 0.4.0 or an older release wrote stay in pebble until they are trimmed. Their attachment is
// the number of the first record of the volume that replaced the content:
//
//	write    the content
//	zero     the extent read as zeroes
//	trim     the content could not be read
//	mark     padding, so that the next content can be reflinked from the image (reflink.go); no list names it
//	members  a list of the contents since the list before: u64 number of that one, and of each
//	         content u64 number, u64 offset, u64 length, u64 attachment, little-endian
//
// The log's meta value "past" is JSON with the version, the snapshots, the number of the newest list, the
// highest number of any snapshot taken, the retention of automatic snapshots, and the snapshots that are missing
// or have ended. The version is 1, or 2 if it also describes layers or an incoming snapshot. The optional "overlaps" only
// guides compactions. The optional "removed" lists the latest removed snapshots of the plugins.
//
// The log of layers has the same kinds of records, numbered from 2^62+1. Each layer has its own chain of lists.
package snapshot
