package relocate_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// onReleasedData runs a test on the files of a killed server of 0.5.0; see testdata/disks-0.5.0.sh.
func onReleasedData(t *testing.T, test func(l lab)) {
	root := t.TempDir()
	if out, err := exec.Command("tar", "-C", root, "-xzf", "testdata/disks-0.5.0.tar.gz").CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	synctest.Test(t, func(t *testing.T) {
		l := lab{servertest.NewDiskCluster(t, 1, func(o *server.Options) {
			o.Volumes, o.DataDir, o.JournalDir = nil, root+"/a", root+"/fast"
			o.Disks = []disks.Config{{Name: "d0", Path: root + "/d0"}, {Name: "d1", Path: root + "/d1"}}
		})}
		links, _ := filepath.Glob(root + "/a/images/*") // the pattern is valid
		for _, link := range links {
			target, err := os.Readlink(link)
			l.Must(nil, err)
			l.Must(nil, os.Remove(link))
			l.Must(nil, os.Symlink(root+target, link))
		}
		l.Start(0)
		defer l.Kill(0)
		test(l)
	})
}

func (l lab) wantReleasedVolumes() {
	l.T.Helper()
	l.wantWhole("db", 3, 1, 2)
	l.wantWhole("web", 2, 1)
	l.wantWhole("clone", 1)
}

func TestLogsOfReleasedDisksMoveByThemselves(t *testing.T) {
	onReleasedData(t, func(l lab) {
		t := l.T
		c := l.ConnectTo(0, "clone")
		before, err := os.Stat(l.volume("db").Path())
		l.Must(nil, err)
		l.await("the logs have moved", func() bool { return l.settled("") })
		c.WantRead(chunkBytes, chunk(4))
		c.Close()
		for _, log := range l.Servers[0].Storage().Logs() {
			if log.On != log.Disk {
				t.Errorf("%s has its image on %s, and its log on %s", log.Name, log.Disk, log.On)
			}
		}
		if after, err := os.Stat(l.volume("db").Path()); err != nil || !os.SameFile(before, after) {
			t.Errorf("the image was copied: %v", err)
		}
		l.wantReleasedVolumes()
		l.await("the data directory has no checksums and no changes", func() bool {
			sums, _ := os.ReadDir(l.Options(0).DataDir + "/sums")
			changes, _ := os.ReadDir(l.Options(0).DataDir + "/changes")
			return len(sums)+len(changes) == 0
		})
		l.Kill(0)
		l.Start(0)
		l.wantReleasedVolumes()
		l.Must(l.Operator(0).Restore(t.Context(), "gone", client.RestoreRequest{}))
		l.wantWhole("gone", 2, 1)
		for _, name := range []string{"db", "web", "clone", "gone"} {
			l.awaitOnly(name, l.diskOf(name))
		}
	})
}
