// Package relocate moves copies between the disks of one server while they stay in use.
//
// # Promises
//
// The copy stays in sync throughout, and no other server takes part, so a volume's only copy can move too. Reads
// continue. Changes to the image wait for the switch, and never longer than Options.Patience at a time. The checksums
// and snapshots lie in the data directory and stay there, so damage remains visible. After a crash the image's path
// leads to a file that holds everything up to the last checkpoint, and the server deletes the other one.
//
// # The walk of a move
//
//	1  plan.go          a disk is being drained: each copy gets another disk, or must leave the server
//	2  mover.go         a few moves run at a time, and those that fail are retried
//	3  move.go          a first pass copies the image, and further ones the blocks that have changed meanwhile;
//	   image/mirror.go  if those do not shrink, changes are slowed to half the speed of the copying
//	   image/relatives.go  the first pass reflinks the blocks that a clone or its source on the new disk has too
//	4  move.go          changes wait, the last blocks are copied, and both files are fsynced
//	5  image/mirror.go  the image's link is switched, and the open image takes the new file
//
// Package heal asks the masters to replace the copies that must leave. `server balance --move-copies` enters at step 2.
package relocate
