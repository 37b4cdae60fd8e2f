// Package docker is the volume plugin for Docker and Podman.
//
// The Docker volume "data" is the volume "docker.data". It holds ext4, whose directory "data" the containers see.
//
//	plugin.go  the socket, and each volume's lock; routes.go the protocol
//	volumes.go finds, lists and removes volumes; seen.go remembers them
//	create.go  options, and the new file system; project.go names within a project
//	owner.go   the sector, in the volume, that names the host that has it mounted
//	mount.go   mounts and their users; the sweep that repairs both
//	           handover.go lets the next host wait for a slow release
//	device.go  the kernel's device and the mount point
//	state.go   the files that survive a restart of the plugin
//
// # Promises
//
// No data is formatted away. Only Create formats, and only a volume that it has just made under a temporary name.
//
// One host mounts at a time. The servers' own rule of one writer is not enough for that: it ends with the writer's
// connection, while a mounted file system keeps its cache. So a host names itself the owner in the volume before it
// attaches the device, and erases that after the kernel has given the device up. [Release] takes a volume from a dead
// host, and bars that host's mount from writing ever again.
//
// An outage never looks like a removal. Get and List answer for every volume that this host has seen, Mount waits,
// and Remove fails.
//
// I/O does not pass through the plugin. While the plugin is stopped, mounts work until their server restarts, and
// then wait for the plugin to reconnect them.
package docker
