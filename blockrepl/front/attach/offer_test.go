package attach

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// announceEarly ends the connections and reports that, but has yet to mark them as dead.
func (k *fakeKernel) announceEarly() {
	k.others(func() {
		for _, f := range k.slots {
			_ = unix.Shutdown(int(f.Fd()), unix.SHUT_RDWR)
		}
	})
	k.announce()
}

// markDead finishes that without another report, and waits until the device works again.
func (k *fakeKernel) markDead() {
	k.t.Helper()
	k.others(k.drop)
	k.await("the kernel has a connection", func() bool { return k.slots[0] != nil })
	if err := k.write(0); err != nil {
		k.t.Error(err)
	}
}

// Bug: the device hung for ever, while attach said that it continued at the next server.
func TestDroppedConnectionIsOfferedAgain(t *testing.T) {
	a, b := twoServers(t)
	k := newFakeKernel(t)
	p := k.attach(false, a.addr, b.addr)
	p.awaitLine("is vol0")
	k.announceEarly()
	p.awaitLine("continues at " + string(b.addr))
	k.markDead()
}

func TestDroppedConnectionsOfSeveralAreOfferedAgain(t *testing.T) {
	a, b := twoServers(t)
	k := newFakeKernel(t)
	p := k.attachAs(func(at *attachment) { at.Connections, at.Timeout = 4, time.Hour }, false, a.addr, b.addr)
	p.awaitLine("is vol0")
	k.announceEarly()
	p.awaitLine("continues at " + string(b.addr))
	k.markDead()
	k.awaitAllAt(b.addr)
}

// A restarted program cannot watch the kernel's socket, and may have missed the report of its death.
func TestDroppedConnectionIsOfferedAgainAfterARestart(t *testing.T) {
	r := startServer(t)
	for _, reported := range []bool{true, false} {
		k := newFakeKernel(t)
		p := k.attach(false, r.addr)
		p.awaitLine("is vol0")
		k.others(func() { k.openers = 1 })
		p.stop()
		p.wait()
		p = k.attach(false, r.addr)
		p.awaitLine("over the connection that it had")
		if reported {
			k.announceEarly()
			p.awaitLine("keeps its connection")
		}
		k.markDead()
		p.awaitLine("continues at")
		p.stop()
		p.wait()
	}
}
