package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// cephConfig takes the directory of the data, the monitor's port, the libraries' directory and the size of an OSD.
// The cluster has no keys, and listens on loopback only. Its image has no lock, which each short load would have to take.
const cephConfig = `[global]
fsid = 0b10c4e9-0000-4000-8000-00000000be9c
mon_host = v2:127.0.0.1:%[2]s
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

// unpackCeph unpacks Ceph and the packages that it lacks here, since installing them would start services.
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

// startCeph starts one monitor and three OSDs on files, and imports the common content as an image.
func startCeph(b *bench, p *peer) {
	usr, conf := b.unpackCeph(), p.dir+"/ceph.conf"
	lib := filepath.Dir(must(filepath.Glob(usr + "/lib/*/rados-classes"))[0])
	check(os.WriteFile(conf, fmt.Appendf(nil, cephConfig, p.dir, freePorts(1)[0], lib, max(1<<10, 4*b.sizeMiB)<<20), 0o644))
	check(os.Setenv("CEPH_CONF", conf)) // for fio too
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
			check(errors.New(stat))
		}
	})
	b.exec(ceph("ceph", "osd", "pool", "create", "rbd", "32")...)
	b.exec(append([]string{"timeout", "300"}, ceph("rbd", "import", "--no-progress", "--sparse-size=0", b.content, "vol0")...)...)
	p.engine = []string{"--ioengine=rbd", "--pool=rbd", "--rbdname=vol0"}
}
