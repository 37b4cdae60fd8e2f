package bubble

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// createWithNoise creates a volume that begins with 16 KiB of data that do not compress.
func (f *fleet) createWithNoise(name string) {
	const size = 16 << 10
	f.mustRun("a", "volume create "+name+" 1MiB --servers a,b,c")
	conn, err := f.host("a").process().srv.Volume(name).Connect(f.ctx, volume.ClientInfo{Identity: "writer"})
	if err != nil {
		f.fatalf("connect to %s: %v", name, err)
	}
	defer conn.Close()
	defer conn.Leave()
	data, r := conn.Alloc(size), generator(f.seed, name)
	for i := range data {
		data[i] = byte(r.Uint32())
	}
	done := make(chan error, 1)
	conn.Submit(f.ctx, &volume.Write{Kind: volume.OpWrite, Len: size, Data: data, Done: func(err error) { done <- err }})
	if err := <-done; err != nil {
		f.fatalf("write to %s: %v", name, err)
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
		f.createWithNoise("ci-db")
		f.wantBackupWait("ci-db", "10m", term.ExitOK)
		f.mustRun("a", "project set ci --max-archived 4KiB")
		time.Sleep(150 * time.Second) // the count lags by two minutes
		f.mustRun("a", "snapshot create ci-db@late")
		f.crashAll("b")
		f.bootAll()
		f.awaitMembers("ci-db", "a b c")
		f.createWithNoise("blog-db")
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
