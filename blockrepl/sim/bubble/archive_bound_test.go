package bubble

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// importNoise creates a volume that begins with 16 KiB of data that do not compress.
func (f *fleet) importNoise(name string) {
	data, r := make([]byte, 1<<20), generator(f.seed, name)
	for i := range 16 << 10 {
		data[i] = byte(r.Uint32())
	}
	if a := f.host("a").pipe(f.ctx, data, "volume import - "+name+" --size 1MiB --format raw --copies 3"); a.status != term.ExitOK {
		f.fatalf("import %s: %s", name, a.stderr)
	}
}

func (f *fleet) wantBackupWait(name, timeout string, status int) {
	if a := f.host("a").shell(f.ctx, "backup wait "+name+" --timeout "+timeout); a.status != status {
		f.fatalf("backup wait %s ends with %d, want %d: %s", name, a.status, status, a.stderr)
	}
}

func TestArchivePauseOutlastsACrashAndSparesOtherProjects(t *testing.T) {
	inShop(t, seedOf(), func(f *fleet) {
		f.mustRun("a", "project create ci --volumes ci-*")
		f.mustRun("a", "project create blog --volumes blog-*")
		f.importNoise("ci-db")
		f.wantBackupWait("ci-db", "10m", term.ExitOK)
		f.mustRun("a", "project set ci --max-archived 4KiB")
		time.Sleep(150 * time.Second) // the count lags by two minutes
		f.mustRun("a", "snapshot create ci-db@late")
		f.crashAll("b")
		f.bootAll()
		f.awaitMembers("ci-db", "a b c")
		f.importNoise("blog-db")
		f.wantBackupWait("blog-db", "10m", term.ExitOK)
		f.wantBackupWait("ci-db", "1m", term.ExitUnhealthy)
		if !slices.ContainsFunc(f.poll("a").ClusterVolumes, func(v client.ClusterVolume) bool {
			return v.Name == "ci-db" && v.Archive != nil && strings.Contains(v.Archive.Failure, "paused")
		}) {
			f.errorf("the status does not report the pause")
		}
		f.mustRun("a", "project set ci --max-archived off")
		f.wantBackupWait("ci-db", "10m", term.ExitOK)
	})
}
