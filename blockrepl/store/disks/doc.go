// Package disks keeps a server's images on several disks, each of which may fail or hang alone.
//
// # Promise
//
// The package writes to a directory, or deletes from it, only while the directory's label names the disk that the data
// directory remembers; the exception is a temporary probe beside an image on an unlisted disk.
// A disk that fails or hangs is "given up": calls to it return an error. No method waits for a disk
// for longer than it takes to give that disk up, and the methods that shared goroutines call wait only for a moment.
// A copy is rebuilt only while a master continues without it.
//
// # Files
//
//	DATA/disks                             the name, id and place of each disk, and whether it is draining
//	DATA/pools                             the UUID of each disk that is a thin pool
//	DATA/bare-disks                        the ids of the disks that are directories without a file system of their own
//	DATA/images/NAME.img                   a copy's handle: the image itself on the disk "data", otherwise a link
//	DATA/images/.deleted-FILE              a link to an image that is to be deleted once its disk answers
//	DATA/images/.replaced-FILE=UUID        a link to the old image of a rebuilt copy, until package leftover lets it go;
//	                                       0.3.0 wrote the copy's handle in place of the volume's id
//	DATA/images/.found-FILE                a link to an image that another data directory has left on a disk
//	DIR/blockrepl-disk.json                the disk's label: cluster, server, name and id
//	DIR/blockrepl-ID/NAME-RANDOM.img       an image; beside it the file .probe
//	DIR/blockrepl-ID/NAME-RANDOM.img.json  its Description
//	/dev/VG/blockrepl-NAME+ID-RANDOM       an image in a thin pool; its tags hold the Description
//
// Since the path of an image holds its disk's id, it does not exist on an empty mount point or on another disk. An
// image never changes its name: the server renames the handle. A link is made before its image and deleted after it.
//
// # Shapes
//
//	Set ── disk … one goroutine probes it, and one deletes its images
//	        └─ gate   all other calls to the disk, until it is given up; a disk that returns gets a new one
//	Rescuer            takes the copies of such a disk out of service, and brings them back or rebuilds them
//
//	config.go    Config: a [[disk]] section
//	disk.go      Disk: one disk and its state
//	set.go       Set: the list of disks, a reload, draining
//	identity.go  the label, DATA/disks, and the verdict on a directory
//	probe.go     notices that a disk fails, hangs or is exchanged
//	pool.go      the same for a thin pool
//	probe_now.go tests the disk below one image, on demand
//	layers.go    tests the devices below a logical volume
//	lookups.go   limits the wait for a path that the operator has named
//	unlisted.go  watches an image whose disk has no [[disk]] section
//	mounts.go    notices a disk that is not mounted, or is hidden by a mount
//	discover.go  finds the disks of a host that has no configuration yet
//	store.go     the interface to package stores, which keeps the logs beside the images
//	gate.go      calls that can be abandoned
//	images.go    handles: placing, opening and switching images
//	old.go       the images that rebuilds have replaced
//	describe.go  Description: what an image is
//	found.go     the images of other data directories
//	wiped.go     restores links and directories that were deleted under the server
//	drives.go    finds the disks that share a drive
//	sweep.go     deletes images
//	rescuer.go   Rescuer
//	check.go     finds problems without changing anything
//	host.go      the file system; package diskstest has one that fails on demand
package disks
