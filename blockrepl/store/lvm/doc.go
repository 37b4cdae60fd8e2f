// Package lvm keeps images in thin logical volumes of LVM.
//
// # Promise
//
// It changes only logical volumes that carry this server's tag, and activates the configured pool. A crash at
// any point leaves no logical volume that the data directory does not refer to. A full pool makes writes wait,
// provided that no other user fills it.
//
// # Links
//
// The image's usual path, DATA/images/NAME.img, is a symbolic link to /dev/VG/blockrepl-NAME-RANDOM. The server
// renames links as it renames image files, so removal, restoration and healing need no knowledge of LVM, and
// a logical volume never changes its name. A link is made before its logical volume and deleted after it.
// Links keep working when the setting names another pool, or none.
//
//	setting.go  the key `images`, and the names of links, volumes and tags; pure
//	store.go    Store: creates, activates, opens and removes images
//	command.go  runs the program lvm
//	pool.go     a pool's free space, and the reservations of writes that are still in the page cache
//	mapper.go   asks the device mapper, which is fast enough for the space watch
//	notes.go    the descriptions of images, in their tags; the list of a pool's images
//	check.go    finds problems without changing anything
//
// Writes, zeroes and growth are in image/thin.go and thin_zero.go. The package has no goroutines.
package lvm
