// Package importer copies a disk from this host into a new volume.
//
// The volume is called NAME.partial until it is complete, and its first MiB is written last. So an unfinished import
// has neither the name nor a partition table. A repeated import starts afresh, because the source may have changed.
//
// A guest controls every byte of a raw disk, and can make it look like an image that names a file of this host. So a
// format is guessed only for a regular file, and an image that names other files is read only if the operator says so.
//
//	source.go  opens a source of any kind, and compares its size with its own partition table
//	file.go    opens a file or a device, and decides on its format
//	inuse.go   refuses a file that somebody may write to
//	stream.go  opens a pipe
//	unpack.go  unpacks gzip, xz, zstd and bzip2
//	qemu.go    describes an image with qemu-img, and reads it through qemu-nbd
//	whole.go   proves that no file of an image is cut short or missing
//	tables.go  finds an image that is cut in the middle of a table
//	nbd.go     reads an NBD export
//	copy.go    passes on the blocks that are not zero
//	claim.go   finds the size that a disk's own headers claim, which exposes a source that is cut short
//	run.go     creates the partial volume, fills it and renames it
package importer
