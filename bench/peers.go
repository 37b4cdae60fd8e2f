package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// peer is a running storage system under comparison, such as nbdkit, Ceph or blockrepl itself.
type peer struct {
	name, dir string
	engine    []string // the options with which fio connects to the system
	uri       string   // its NBD URI; "" if it is not an NBD server
	procs     []*process
	links     []string // the addresses on which its servers accept connections from each other
	cluster   cluster  // the blockrepl servers; empty for any other storage system
}

// asPeer returns the running servers of c in the form whose costs can be measured.
func (c cluster) asPeer() *peer {
	p := &peer{cluster: c}
	for _, s := range c {
		p.procs = append(p.procs, s.proc)
		p.links = append(p.links, s.peer)
	}
	return p
}

// kinds lists the storage systems under comparison, in the order of the report's tables. Each is preloaded with the
// same data, so that no read finds a hole.
var kinds = []struct {
	name  string
	start func(*bench, *peer)
}{
	{"file", startFile},
	{"nbdkit", func(b *bench, p *peer) { b.preload(p, "nbd://"+b.serve(p, "nbdkit", nbdkit, sizeBytes())) }},
	{"qemu-nbd", func(b *bench, p *peer) { b.preload(p, "nbd://"+b.serve(p, "qemu-nbd", qemuNBD, sizeBytes())) }},
	{"quorum", startQuorum},
	{"ceph", startCeph},
	{"blockrepl-1", startBlockrepl(1)},
	{"blockrepl-2", startBlockrepl(2)},
	{"blockrepl-3", startBlockrepl(3)},
}

// remove kills the peer, even a half-started one, and deletes its data.
func (p *peer) remove() {
	p.cluster.remove()
	for _, proc := range p.procs {
		proc.kill()
	}
	os.RemoveAll(p.dir)
}

// preload points p at the NBD server at uri, and copies the file b.content to that server. For blockrepl, it then keeps
// writing until the journals are warm.
func (b *bench) preload(p *peer, uri string) {
	p.uri = uri
	p.engine = nbdEngine(uri)
	b.exec("nbdcopy", "--allocated", b.content, uri)
	// Write until the journals reuse their files. A pass counts as half the volume's size, because the content
	// compresses by half. The requests are small, because only small ones go into the journal's log.
	for done := int64(0); p.cluster != nil && done < *warmMiB; done += max(1, *sizeMiB/2) {
		b.exec("nbdcopy", "--allocated", "--request-size=65536", b.content, uri)
	}
	p.cluster.settle()
}

// startFile sets up the baseline that has no server: fio calls pread and pwrite on a file, always at queue depth 1.
func startFile(b *bench, p *peer) {
	b.exec("cp", "--sparse=never", b.content, p.dir+"/file.img")
	p.engine = []string{"--ioengine=psync", "--iodepth=1", "--filename=" + p.dir + "/file.img", fmt.Sprint("--size=", sizeBytes())}
}

// The command lines of other servers. serve fills in PORT and FILE.
const (
	nbdkit  = "nbdkit --foreground --exit-with-parent -i 127.0.0.1 -p PORT file FILE"
	qemuNBD = "qemu-nbd --persistent --shared=0 --format=raw --cache=writeback --discard=unmap --bind=127.0.0.1 --port=PORT FILE"
	quorum  = `qemu-storage-daemon --blockdev driver=file,node-name=local,filename=FILE
		--blockdev driver=nbd,node-name=child1,server.type=inet,server.host=127.0.0.1,server.port=%s
		--blockdev driver=nbd,node-name=child2,server.type=inet,server.host=127.0.0.1,server.port=%s
		--blockdev driver=quorum,node-name=q,vote-threshold=2,children.0=local,children.1=child1,children.2=child2
		--nbd-server addr.type=inet,addr.host=127.0.0.1,addr.port=PORT,max-connections=0
		--export type=nbd,id=e,node-name=q,name=vol0,writable=on`
)

// serve starts a process that serves a new image, and returns its address.
func (b *bench) serve(p *peer, role, commandLine string, size int64) string {
	addr := freeAddrs(1)[0]
	file := filepath.Join(p.dir, role+".img")
	b.exec("truncate", "-s", fmt.Sprint(size), file)
	args := strings.Fields(commandLine)
	for i := range args {
		args[i] = strings.NewReplacer("PORT", port(addr), "FILE", file).Replace(args[i])
	}
	proc := b.spawn(role, args...)
	p.procs = append(p.procs, proc)
	b.retry(proc, func() { must(net.Dial("tcp", addr)).Close() })
	return addr
}

// startQuorum builds RAID-1 over NBD with QEMU: it writes to three copies and compares them on reads.
func startQuorum(b *bench, p *peer) {
	p.links = []string{b.serve(p, "child1", qemuNBD, sizeBytes()), b.serve(p, "child2", qemuNBD, sizeBytes())}
	b.preload(p, "nbd://"+b.serve(p, "daemon", fmt.Sprintf(quorum, port(p.links[0]), port(p.links[1])), sizeBytes())+"/vol0")
}

func startBlockrepl(servers int) func(*bench, *peer) {
	return func(b *bench, p *peer) {
		p.cluster = b.newCluster(servers)
		for _, s := range p.cluster {
			if b.journals != "" {
				s.keys = fmt.Sprintf("journal = %q", subdir(b.journals))
			}
		}
		p.cluster.useTLS()
		p.cluster.up(volume{})
		running := p.cluster.asPeer()
		p.procs, p.links = running.procs, running.links
		b.preload(p, p.cluster[0].uri())
	}
}

// cephConfig is the format string for ceph.conf. Its arguments are the data directory, the monitor's address, the
// libraries' directory and the size of an OSD. The cluster has no authentication, and listens on loopback only. The RBD
// image has no exclusive lock, because each short load would have to acquire it.
const cephConfig = `[global]
fsid = 0b10c4e9-0000-4000-8000-00000000be9c
mon_host = v2:%[2]s
auth_cluster_required = none
auth_service_required = none
auth_client_required = none
run_dir = %[1]s
crash_dir = %[1]s
admin_socket =
log_file =
mon_cluster_log_to_file = false
mon_data = %[1]s/mon
osd_data = %[1]s/osd$id
plugin_dir = %[3]s/ceph
erasure_code_dir = %[3]s/ceph/erasure-code
osd_class_dir = %[3]s/rados-classes
bluestore_block_size = %[4]d
osd_crush_chooseleaf_type = 0
osd_pool_default_size = 3
osd_pool_default_pg_autoscale_mode = off
rbd_cache = false
rbd_default_features = layering
[osd]
public_addr = 127.0.0.1
cluster_addr = 127.0.0.1
`

// unpackCeph unpacks the Debian packages of Ceph and its missing dependencies into bin/ceph, and returns their usr
// directory. It does not install them, because that would start services.
func (b *bench) unpackCeph() string {
	root := filepath.Dir(b.exec("go", "env", "GOMOD"))
	args := []string{root + "/.ci/unpack", root + "/bin/ceph", "ceph-mon", "ceph-osd", "ceph-base", "ceph-common", "python3-rados", "python3-ceph-argparse"}
	plan := b.exec("apt-get", "--simulate", "--no-install-recommends", "install", "ceph-mon", "ceph-osd")
	for _, m := range regexp.MustCompile(`(?m)^Inst (\S+) \(`).FindAllStringSubmatch(plan, -1) {
		args = append(args, m[1])
	}
	b.exec(args...)
	return root + "/bin/ceph/usr"
}

// startCeph starts one monitor and three OSDs on files, and imports the file b.content as an RBD image.
func startCeph(b *bench, p *peer) {
	usr := b.unpackCeph()
	conf := p.dir + "/ceph.conf"
	lib := filepath.Dir(must(filepath.Glob(usr + "/lib/*/rados-classes"))[0])
	check(os.WriteFile(conf, fmt.Appendf(nil, cephConfig, p.dir, freeAddrs(1)[0], lib, max(1<<30, 4*sizeBytes())), 0o644))
	check(os.Setenv("CEPH_CONF", conf)) // fio inherits this variable too
	ceph := func(program string, args ...string) []string {
		return append([]string{"env", "LD_LIBRARY_PATH=" + lib + ":" + lib + "/ceph", "PYTHONPATH=" + usr + "/lib/python3/dist-packages", usr + "/bin/" + program}, args...)
	}
	b.exec(ceph("ceph-mon", "--mkfs", "--id=a")...)
	p.procs = append(p.procs, b.spawn("mon", ceph("ceph-mon", "-d", "--id=a")...))
	for range 3 {
		id := b.exec(ceph("ceph", "--connect-timeout=60", "osd", "create")...)
		check(os.Mkdir(p.dir+"/osd"+id, 0o755))
		b.exec(ceph("ceph-osd", "--mkfs", "--id="+id)...)
		p.procs = append(p.procs, b.spawn("osd"+id, ceph("ceph-osd", "-d", "--id="+id)...))
	}
	b.retry(p.procs[3], func() {
		if stat := b.exec(ceph("ceph", "osd", "stat")...); !strings.Contains(stat, " 3 up") {
			failf("%s", stat)
		}
	})
	b.exec(ceph("ceph", "osd", "pool", "create", "rbd", "32")...)
	b.exec(append([]string{"timeout", "300"}, ceph("rbd", "import", "--no-progress", "--sparse-size=0", b.content, "vol0")...)...)
	p.engine = []string{"--ioengine=rbd", "--pool=rbd", "--rbdname=vol0"}
}
