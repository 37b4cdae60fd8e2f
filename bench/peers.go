package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// peer is one running contender: an NBD server or, for the floor, a plain file.
type peer struct {
	name      string
	uri       string   // "" for the floor
	file      string   // of the floor
	engine    []string // fio's options for Ceph, which has neither
	dir       string
	procs     []*process
	peerPorts []string // on which its servers accept each other
	cluster   cluster  // empty unless it is blockrepl
}

// kinds lists the peers in the order of the tables.
var kinds = []struct {
	name, about string
	start       func(*bench, *peer)
}{
	{"floor", "pwrite and pread in a loop, no server at all", startFloor},
	{"nbdkit", "nbdkit's file plugin, 1 copy, durable only after a flush", startNbdkit},
	{"qemu-nbd", "qemu-nbd --cache=writeback, 1 copy, durable only after a flush", startQemuNBD},
	{"quorum", "qemu-storage-daemon, quorum driver over a local file and two qemu-nbd, 3 copies", startQuorum},
	{"ceph", "Ceph RBD, three OSDs on files, rbd_cache = false, every write durable on all when acknowledged; only with -ceph", startCeph},
	{"blockrepl-1", "blockrepl, 1 server, every write durable when acknowledged", startBlockrepl(1)},
	{"blockrepl-2", "blockrepl, 2 servers, every write durable on both when acknowledged", startBlockrepl(2)},
	{"blockrepl-3", "blockrepl, 3 servers, every write durable on all when acknowledged", startBlockrepl(3)},
}

// remove stops the peer, even a half-started one, and deletes its data.
func (p *peer) remove() {
	p.cluster.remove()
	for _, proc := range slices.Backward(p.procs) {
		proc.stop(syscall.SIGTERM)
	}
	os.RemoveAll(p.dir)
}

// journalWarmMiB is the amount after which a fresh journal reuses its files and memory. Until then
// each fsync also allocates blocks, which a long-running server does not do.
const journalWarmMiB = 384

// preload copies the common content to a peer, so that no read finds a hole, and warms its journal.
func (b *bench) preload(p *peer) {
	if p.engine != nil {
		return // startCeph has imported it
	}
	if p.uri == "" {
		b.exec("cp", "--sparse=never", b.content, p.file)
		return
	}
	b.exec("nbdcopy", "--allocated", b.content, p.uri)
	// Half of the content compresses away, and only small requests go into the journal's log.
	for done := int64(0); p.cluster != nil && done < journalWarmMiB; done += max(1, b.sizeMiB/2) {
		b.exec("nbdcopy", "--allocated", "--request-size=65536", b.content, p.uri)
	}
	p.cluster.settle()
}

func startFloor(_ *bench, p *peer) { p.file = filepath.Join(p.dir, "disk.img") }

// serve starts a process that serves a new image, points p.uri at it and returns its port.
func (b *bench) serve(p *peer, role string, args func(port, file string) []string) string {
	port, file := freePorts(1)[0], filepath.Join(p.dir, role+".img")
	b.exec("truncate", "-s", fmt.Sprint(b.sizeMiB<<20), file)
	proc := b.spawn(role, args(port, file)...)
	p.procs, p.uri = append(p.procs, proc), "nbd://"+loopback(port)
	b.retry(proc, func() { must(net.Dial("tcp", loopback(port))).Close() })
	return port
}

func startNbdkit(b *bench, p *peer) {
	b.serve(p, "nbdkit", func(port, file string) []string {
		return []string{"nbdkit", "--foreground", "--exit-with-parent", "-i", "127.0.0.1", "-p", port, "file", file}
	})
}

func qemuNBD(port, file string) []string {
	return []string{"qemu-nbd", "--persistent", "--shared=0", "--format=raw", "--cache=writeback", "--discard=unmap",
		"--bind=127.0.0.1", "--port=" + port, file}
}

func startQemuNBD(b *bench, p *peer) { b.serve(p, "qemu-nbd", qemuNBD) }

// startQuorum builds RAID-1 over NBD with QEMU: it writes to three copies and compares them on reads.
func startQuorum(b *bench, p *peer) {
	args := []string{"qemu-storage-daemon"}
	for _, child := range []string{"child1", "child2"} {
		port := b.serve(p, child, qemuNBD)
		p.peerPorts = append(p.peerPorts, port)
		args = append(args, "--blockdev", "driver=nbd,node-name="+child+",server.type=inet,server.host=127.0.0.1,server.port="+port)
	}
	b.serve(p, "daemon", func(port, file string) []string {
		return append(args,
			"--blockdev", "driver=file,node-name=local,filename="+file,
			"--blockdev", "driver=quorum,node-name=q,vote-threshold=2,children.0=local,children.1=child1,children.2=child2",
			"--nbd-server", "addr.type=inet,addr.host=127.0.0.1,addr.port="+port+",max-connections=0",
			"--export", "type=nbd,id=e,node-name=q,name=vol0,writable=on")
	})
	p.uri += "/vol0"
}

func startBlockrepl(servers int) func(*bench, *peer) {
	return func(b *bench, p *peer) {
		p.cluster = b.newCluster(servers)
		p.cluster.up(clusterOptions{})
		p.uri = p.cluster[0].uri()
		for _, s := range p.cluster {
			p.procs, p.peerPorts = append(p.procs, s.proc), append(p.peerPorts, s.peer)
		}
	}
}
