package e2e

import (
	"path/filepath"
	"slices"
	"testing"
)

// clusterFS is a file system that two machines mount at once.
type clusterFS struct {
	name   string
	kernel string
	join   []string // scripts in testdata/kernel, each for both machines before the next
	mkfs   string
}

func TestRecipeOCFS2OutlivesTheMaster(t *testing.T) {
	// It crashes the new kernel.
	clusterFS{"ocfs2", "old", []string{"ocfs2.sh"}, "mkfs.ocfs2 -q -N 2 --cluster-stack=o2cb --cluster-name=main"}.outlivesTheMaster(t)
}

func TestRecipeGFS2OutlivesTheMaster(t *testing.T) {
	clusterFS{"gfs2", "new", []string{"gfs2.sh start", "gfs2.sh lock"}, "mkfs.gfs2 -q -O -p lock_dlm -t main:fs -j 2 -J 8"}.outlivesTheMaster(t)
}

// outlivesTheMaster has two machines write to one volume, each at a server of its own, while the master is killed. Each
// then finds all that the other one wrote.
func (f clusterFS) outlivesTheMaster(t *testing.T) {
	inCampaign(t)
	r := startRig(t, f.kernel, setup{size: "256MiB", shared: true, onDegraded: "majority"})
	one, other := r.m, r.n.boot(r.c, f.kernel, "host2")
	slices.Reverse(other.servers)
	both := []*machine{one, other}
	scripts, err := filepath.Abs("testdata/kernel")
	if err != nil {
		t.Fatal(err)
	}
	for _, script := range f.join {
		for _, m := range both {
			m.run("%s/%s %s %s", scripts, script, one.address, other.address)
		}
	}
	for _, m := range both {
		m.attach("nbd0", volumeName)
	}
	one.run("%s /dev/nbd0", f.mkfs)
	for _, m := range both {
		m.run("mkdir /fs/shared && mount -t %s /dev/nbd0 /fs/shared && mkdir /fs/shared/$(hostname)", f.name)
	}
	one.startLoad("/fs/shared/host1", "")
	other.startLoad("/fs/shared/host2", "")
	other.awaitSteps()
	r.upset(killing("is killed"))
	other.awaitSteps()
	for _, m := range both {
		m.unharmed()
	}

	one.endLoad("/fs/shared/host1")
	other.endLoad("/fs/shared/host2")
	for _, m := range both {
		m.run("cd /fs/shared/$(hostname) && sha256sum file* >sums && sync -f .")
	}
	one.run("cd /fs/shared/host2 && sha256sum --quiet -c sums")
	other.run("cd /fs/shared/host1 && sha256sum --quiet -c sums")
	for _, m := range both {
		m.run("umount /fs/shared")
		m.endAttach("nbd0")
	}
	r.c.finish()
}
