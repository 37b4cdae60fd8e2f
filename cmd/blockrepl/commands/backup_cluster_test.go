package commands

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/browse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestBackupListAndStatusCoverTheCluster(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers b,c --label shop/orders", 0, "")
		o.do("volume create cache 1MiB --servers b,c --backup no", 0, "")
		o.ConnectTo(1, "db").Write(0, []byte("data"))
		o.do("snapshot create db@monday --hold", 0, "")
		o.do("backup wait db", 0, "")
		o.do("backup list", 0, "  label: shop/orders\n  snapshots: monday\n")
		o.do("backup list db", 0, ", held\n")
		o.do("backup verify db", 0, ", 1 snapshot")
		o.do("backup wait cache", term.ExitRefused, "it has backup=no")
		o.settle()
		o.do("backup status", 0, "sent by another server, c")
		o.do("backup status", 0, "is left out: it has backup=no")
		o.do("backup status --json", 0, `"db"`)

		o.do("volume set db backup=no", 0, "backup no")
		o.settle()
		o.do("backup remove db --yes", term.ExitRefused, "would delete the archived snapshots of db")
		o.do("backup remove db --dry-run --accept-loss", 0, "with 1 named snapshot")
		o.do("volume set db backup=yes", 0, "")
		o.do("volume remove db --yes --accept-loss --disconnect", 0, "")
		o.do("volume create db 1MiB --servers b,c", 0, "")
		o.do("backup wait db", 0, "")
		o.settle()
		o.do("backup list db", 0, "  removed: ")
		o.do("backup remove db --yes", term.ExitUsage, "several volumes")
		o.Kill(1)
		o.Kill(2)
		o.settle()
		o.do("backup status", term.ExitUnhealthy, "no server reports on its backups")
		o.Servers[0].Uploader().Use(nil)
		o.settle()
		o.do("backup status --json", term.ExitUnhealthy, `"db"`)
	})
}

func TestBackupRemoveSparesTheVolumeOfAnotherCluster(t *testing.T) {
	atCluster(t, func(o operator) {
		ctx, a := o.T.Context(), &archive.Archive{Store: o.bucket.At(0), Volume: record.VolumeID{7}}
		o.Must(a.Describe(ctx, func(*archive.Description) *archive.Description {
			return &archive.Description{Cluster: "lab", Name: "theirs", Size: 1 << 20, Unwritten: true, Written: time.Now()}
		}))
		o.do("backup remove theirs --yes", term.ExitRefused, "still exists in another cluster")
		time.Sleep(9 * time.Minute) // virtual time
		o.Must(nil, archive.NewHeartbeatWriter(a.Store, nil, record.Incarnation{7}).Put(ctx, time.Now().Add(-8*time.Minute), []archive.HeartbeatEntry{{Volume: a.Volume}}))
		time.Sleep(time.Minute) // virtual time
		o.do("backup remove theirs --yes", term.ExitRefused, "still exists in another cluster")
		time.Sleep(time.Minute)                                                                                // virtual time
		o.do("backup remove theirs --yes", term.ExitRefused, "cannot know whether volume theirs still exists") // the store may refuse its heartbeats
		o.do("backup remove theirs --dry-run --accept-loss", 0, "would delete")

		o.Must(nil, a.Store.Put(ctx, "descriptions/"+a.Volume.String(), []byte("{"), false))
		o.do("backup list", 0, "object is damaged")
		o.do("backup remove "+a.Volume.String()+" --yes --accept-loss", 0, "deleted")
		if out := o.do("backup list", 0, "vol0"); strings.Contains(out, "!") {
			o.T.Errorf("damage is left:\n%s", out)
		}
	})
}

func TestReloadSetsUpAnArchiveAndRefusesAWrongKey(t *testing.T) {
	s, dir := startReloadable(t, makePKI(t, "lab", "--for-server", "a=h"), ""), t.TempDir()
	key := filepath.Join(s.dir, "archive.key")
	s.configure("", fmt.Sprintf("[archive]\nurl = %q\nkey = %q\nevery = \"1s\"\n", "file://"+dir, key))
	for _, digit := range []string{"1", "2"} {
		if err := os.WriteFile(key, []byte(strings.Repeat(digit, 2*archive.KeyBytes)), 0o600); err != nil {
			t.Fatal(err)
		}
		s.reload()
		for _, line := range []string{"backup wait vol0 --timeout 2m", "backup verify vol0"} {
			var out strings.Builder
			if code := Run(t.Context(), append(strings.Fields(line), "--admin", s.admin), Env{Stdout: &out, Stderr: &out}); code != 0 {
				t.Fatalf("%s: exit %d: %s", line, code, &out)
			}
		}
	}
	wantLog(t, s.end(), "changed=[archive]", "configuration not reloaded", archive.ErrKey.Error())
}

func TestBackupRemoveSparesAnOpenBackup(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB", 0, "")
		o.ConnectTo(0, "db").Write(0, []byte("data"))
		o.do("backup wait db", 0, "")
		o.do("volume remove db --yes --disconnect", 0, "")
		o.settle()
		library := browse.New(o.Servers[1], slog.New(slog.DiscardHandler)) // the commands go to another server
		disk, err := library.Open(o.T.Context(), "db", "")
		o.Must(nil, err)
		o.do("backup remove db --yes", term.ExitRefused, "a client has a backup of db open")
		got := make([]byte, 4)
		if err := disk.ReadAt(o.T.Context(), got, 0); err != nil || string(got) != "data" {
			o.T.Errorf("the open backup has %q, %v", got, err)
		}
		disk.Close()
		time.Sleep(time.Minute + time.Second) // virtual time, as the refusal advises
		o.do("backup remove db --yes", 0, "deleted the backups of db")
	})
}
