package e2e

import (
	"cmp"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// rig is servers with default settings, each with a network and a small disk of its own, and a machine beside
// them that uses their volumes.
type rig struct {
	t     *testing.T // of the scenario that runs
	n     *network
	c     *cluster
	m     *machine
	disks map[string]string // by server, the directory of its small file system
	pki   string            // the directory of the certificates
}

const rigDiskMiB = 3 << 10 // sparse

// startRig starts servers, and a machine with a kernel of .ci/kernel: "new" or "old".
func startRig(t *testing.T, kernel string, o setup) *rig {
	t.Helper()
	kernelDir(t, kernel) // before all that takes time
	r := startRigServers(t, o)
	r.m = r.n.boot(r.c, kernel, "host1")
	return r
}

// startRigServers returns a rig that has no machine yet.
func startRigServers(t *testing.T, o setup) *rig {
	t.Helper()
	need(t, "nbd-client", "mkfs.ext4", "resize2fs", "e2fsck", "mkfs.xfs", "xfs_growfs", "xfs_repair")
	if o.servers == nil {
		o.servers = []string{"a", "b", "c"}
	}
	all := slices.Clone(o.servers)
	if o.witness != "" {
		all = append(all, o.witness)
	}
	r := &rig{t: t, n: newNetwork(t, all...), disks: map[string]string{}}
	r.pki = filepath.Join(t.TempDir(), "pki")
	cert := []string{"cert", "create", "--dir", r.pki, "--cluster", "e2e"}
	for _, id := range all {
		r.disks[id] = smallDisk(t, rigDiskMiB)
		cert = append(cert, "--for-server", id+"="+r.n.host(id))
	}
	for _, id := range o.doors { // it runs in the machine
		r.n.hosts[id] = r.n.subnet + "101"
		cert = append(cert, "--for-server", id+"="+r.n.host(id))
	}
	wantExit(t, cliOf(t, cmp.Or(o.program, program), cert...), 0)
	o = r.n.holding(o)
	o.defaults = true
	more := o.tables
	o.tables = func(s *server) string {
		tables := peerTLS(filepath.Join(r.pki, "server-"+s.id))
		if more != nil {
			tables += more(s)
		}
		return tables
	}
	if o.data == nil {
		o.data = func(id string) string { return filepath.Join(r.disks[id], "data") }
	}
	r.c = startCluster(t, o)
	return r
}

// scenario runs a subtest and checks the common invariants. Once a file system is damaged the rest are
// skipped, since they would fail for the same reason.
func (r *rig) scenario(name string, run func()) {
	whole := r.t
	report := func(t *testing.T) {
		r.t, r.n.t, r.m.t = t, t, t
		r.c.report(t)
	}
	good := whole.Run(name, func(t *testing.T) {
		report(t)
		defer report(whole)
		began := time.Now()
		r.m.run("dmesg -c >/dev/null")
		r.m.loads(true)
		run()
		r.m.unharmed()
		t.Logf("took %v", time.Since(began).Round(100*time.Millisecond))
	})
	if !good {
		whole.FailNow()
	}
}

// create makes one more volume.
func (r *rig) create(volume, size string) {
	r.t.Helper()
	wantExit(r.t, r.c.servers[0].command("volume", "create", volume, size, "--servers", "a,b,c", "--on-degraded", "majority"), 0)
}

// upset befalls the server that leads vol0 and has its client, until all loads have continued.
func (r *rig) upset(u upset) {
	r.t.Helper()
	s := r.c.withClient(volumeName)
	if r.c.master() != s {
		r.c.promote(s)
		r.awaitHealthy()
	}
	u.begin(s)
	r.m.awaitSteps()
	u.over(s)
	r.m.awaitSteps()
	r.awaitHealthy()
}

// awaitHealthy waits until every server calls every volume healthy.
func (r *rig) awaitHealthy() {
	r.t.Helper()
	const probationMax = 64 * 2 * time.Second // of a server that fails again and again, with the default peer_timeout
	r.c.await(fsRecovery+probationMax, "all volumes are healthy", func() (bool, string) {
		how := ""
		for _, s := range r.c.servers {
			st, err := s.status()
			if err != nil {
				return false, err.Error()
			}
			for i := range st.Volumes {
				if v := &st.Volumes[i]; v.State != client.StateHealthy {
					how += s.id + ": " + v.Name + ": " + summary(v) + "\n"
				}
			}
		}
		return how == "", how
	})
}
