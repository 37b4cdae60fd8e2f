// Package relocate moves copies between the disks of one server while they stay in use.
//
// # Promises
//
// The copy stays in sync throughout, and no other server takes part, so a volume's only copy can move too. Reads
// continue. Changes wait for the new disk, but never longer than Options.Patience at a time. Checksums are copied, and
// never computed anew, so damage remains visible.
//
// The image moves first, and then the log with the snapshots, the checksums and the record of changes. Each of the two has
// one atomic commit in the data directory: the image's link, and the log's anchor (see package stores). Any combination of
// them is a whole copy. After a crash the server deletes what neither names, and moves a log that was left behind.
//
// # The walk of a move
//
//	1  plan.go          a disk is being drained: each copy gets another disk, or must leave the server
//	   relieve.go       or a disk is crowded: one copy gets an emptier disk
//	2  mover.go         a few moves run at a time, and those that fail are retried
//	3  move.go          a first pass copies the image, and further ones the blocks that have changed meanwhile;
//	   image/mirror.go  if those do not shrink, changes are slowed to half the speed of the copying
//	   image/relatives.go  the first pass reflinks the blocks that a clone or its source on the new disk has too
//	4  move.go          changes wait, the last blocks are copied, and both files are fsynced
//	5  image/mirror.go  the image's link is switched, and the open image takes the new file
//	6  logs.go          the logs, checksums and record of changes are copied to the store of the image's disk
//	7  logs_running.go  their writers wait, the rest is copied, the anchor is written, and the writers take the new store
//
// Package heal asks the masters to replace the copies that must leave. `server balance --move-copies` enters at step 2.
// A log that does not lie with its image needs only steps 6 and 7. It stays where it is while that disk lacks the space.
package relocate
