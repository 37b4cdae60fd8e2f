package config

import (
	"cmp"
	"syscall"
)

const (
	// filesPerConnection leaves each connection its socket, a door's tunnel and a probe, and the rest of the server
	// a quarter of the open files.
	filesPerConnection = 4
	// connectionsLeast and connectionsMost bound the default. The upper bound limits the buffers of busy
	// connections, 576 KiB each, to 2.3 GiB.
	connectionsLeast = 256
	connectionsMost  = 4096
	// tunnelsLeast and tunnelsMost bound the tunnels that a server accepts from the doors of all other hosts.
	tunnelsLeast = 4096
	tunnelsMost  = 4 * connectionsMost
)

// Limits bounds the resources that clients can use. Zero means the default, which only the server's process can
// compute: a command that checks the file may have another limit of open files.
type Limits struct {
	Connections int `toml:"connections,omitzero"` // total NBD connections
	Handshakes  int `toml:"handshakes,omitzero"`  // NBD connections that are still negotiating
}

// Capacity is the limits in force.
type Capacity struct{ Connections, Handshakes, Tunnels int }

// Capacity fills in the defaults for this process.
func (l Limits) Capacity() Capacity {
	var files syscall.Rlimit
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) // zero gives the smallest defaults
	return l.capacity(files.Cur)
}

func (l Limits) capacity(openFiles uint64) Capacity {
	share := int(min(openFiles/filesPerConnection, tunnelsMost))
	connections := min(max(share, connectionsLeast), connectionsMost)
	return Capacity{
		Connections: cmp.Or(l.Connections, connections),
		Handshakes:  cmp.Or(l.Handshakes, connections/4), // a host's VMs all reconnect at once after a crash
		Tunnels:     max(share, tunnelsLeast),
	}
}
