// Package importer copies a disk from this host into a new volume.
//
// The volume is called NAME.partial until it is complete, and its first MiB is written last. So an unfinished import
// has neither the name nor a partition table. A repeated import starts afresh, because the source may have changed.
//
// A guest controls every byte of a raw disk, and can make it look like an image that names a file of this host. So a
// format is guessed only for a regular file, and an image that names other files is read only if the operator says so.
//
//	source.go  opens a file, a device or a pipe, and decides on its format
//	qemu.go    checks an image with qemu-img, and reads it through qemu-nbd
//	nbd.go     reads an NBD export
//	copy.go    passes on the blocks that are not zero
//	claim.go   finds the size that a disk's own headers claim, which exposes a pipe that broke
//	run.go     creates the partial volume, fills it and renames it
package importer
