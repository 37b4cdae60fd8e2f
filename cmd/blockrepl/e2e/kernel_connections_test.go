package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
)

// TestKernelConnections has `attach --connections 4` at the servers, at a door, and behind a network that delays
// one connection.
func TestKernelConnections(t *testing.T) {
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "1" {
		t.Skip("takes a minute; `make kernel` runs it")
	}
	r := startRig(t, "new", setup{size: "128MiB", onDegraded: "majority", doors: []string{"d"}})
	r.scenario("ResentWriteNeverWins", r.delayOneConnection)
	faults := func(where string) {
		v := r.m.mount(volumeName, "ext4", "--connections", "4")
		for i := range 3 {
			r.scenario(fmt.Sprint(where, "Kill", i), func() { r.upset(killing("")) })
			r.scenario(fmt.Sprint(where, "Freeze", i), func() { r.upset(freezing("")) })
		}
		r.m.unmount(v)
		r.m.run("rmdir %s", v.dir)
	}
	faults("Direct")
	r.startDoor()
	r.m.servers = []string{"unix:/run/nbd.sock"}
	faults("Door")
	r.c.finish()
}

// delayOneConnection holds a write and the end of its connection back, until the kernel has resent it on a
// sibling. attach is frozen meanwhile, so no newer token helps.
func (r *rig) delayOneConnection() {
	relay := startDelay(r.t, r.n.subnet+"254:0", r.c.master().nbd)
	servers := r.m.servers
	r.m.servers = []string{relay.addr}
	r.m.attach("nbd5", volumeName, "--connections", "4", "--request-timeout", "1s")
	r.m.servers = servers
	r.m.run(`put() { yes $1 | dd of=/dev/nbd5 bs=512 count=1 iflag=fullblock oflag=direct; }
		put first && sleep 1 && kill -STOP $(cat /run/nbd5.pid) || exit 1
		{ put stale && put newer; touch /run/written; } >/dev/null 2>&1 &`)
	r.c.await(soon, "the kernel has resent the write", func() (bool, string) {
		_, err := r.m.try("test -e /run/written || dmesg | grep -q 'failed to find a fallback'")
		return err == nil, ""
	})
	close(relay.release)
	<-relay.delivered
	got := r.m.run(`kill -CONT $(cat /run/nbd5.pid); until test -e /run/written; do sleep 0.1; done
		dd if=/dev/nbd5 bs=512 count=1 iflag=direct 2>/dev/null | head -n 1`)
	if strings.TrimSpace(got) != "newer" {
		r.t.Errorf("the device holds %q, want the newer write", got)
	}
	r.m.endAttach("nbd5")
}

// delay relays connections to a server. It holds back the first write of "stale", and never passes on the end of
// that connection.
type delay struct {
	addr      string
	release   chan struct{} // close it to deliver that write
	delivered chan struct{} // closed once the server has answered it, or closed its connection
	once      sync.Once
}

func startDelay(t *testing.T, listen, server string) *delay {
	ln, err := net.Listen("tcp", listen)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	d := &delay{addr: ln.Addr().String(), release: make(chan struct{}), delivered: make(chan struct{})}
	go func() { // ends with the listener
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			go d.relay(client, server)
		}
	}()
	return d
}

// relay ends with either connection.
func (d *delay) relay(client net.Conn, addr string) {
	defer client.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()
	answered := make(chan struct{})
	go func() { // after the kernel has closed its end, the first answer ends the copy
		defer close(answered)
		io.Copy(struct{ io.Writer }{client}, server)
		client.Close()
	}()
	for buf, held := make([]byte, 1<<16), false; !held; {
		n, err := client.Read(buf)
		if err != nil {
			return
		}
		if bytes.Contains(buf[:n], []byte("stale\nstale")) {
			d.once.Do(func() { held = true })
		}
		if held {
			<-d.release
			client.Close()
		}
		server.Write(buf[:n])
	}
	<-answered
	close(d.delivered)
}
