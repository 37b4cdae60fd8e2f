package e2e

import "syscall"

// upset is a fault of a server and its repair. what names it in a log or a subtest.
type upset struct {
	what        string
	begin, over func(*server)
}

// killing ends the server by kill -9.
func killing(what string) upset { return upset{what, (*server).kill, (*server).start} }

// freezing stops the server's process, whose connections stay open.
func freezing(what string) upset {
	return upset{what, func(s *server) { s.signal(syscall.SIGSTOP) }, func(s *server) { s.signal(syscall.SIGCONT) }}
}

// unplugging cuts the server off from the other servers and from its clients.
func (n *network) unplugging(what string) upset {
	return upset{what, func(s *server) { n.unplug(s.id) }, func(s *server) { n.plug(s.id) }}
}

// deposing promotes another server.
func (c *cluster) deposing(what string) upset {
	return upset{what, func(s *server) { c.promote(c.others(s)[0]) }, func(*server) {}}
}
