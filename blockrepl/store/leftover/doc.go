// Package leftover guards the images that a server has stopped using: the old image of a rebuilt copy, a former
// copy, and the image that another data directory has left. Each may hold the last intact version of a block.
//
// # Promise
//
// A server deletes such an image by itself only if MayGo allows it. Until then the server offers the image's bytes to
// the copies that have lost blocks, and its status names the image. The image is outdated, so a copy accepts only bytes
// that match its own checksum.
//
//	judge.go    MayGo: the one decision, also for a failed copy that is about to be rebuilt; pure
//	manager.go  Manager: asks the volumes' servers, offers blocks, and deletes the old images
//
// Package lifecycle deletes former copies. A move between two disks does not ask MayGo, because the new image gets every
// byte of the old one, which the move reads back, and keeps its checksums and snapshots.
package leftover
