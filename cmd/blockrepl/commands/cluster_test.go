package commands

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// operator types commands at server a of a cluster in a bubble.
type operator struct {
	*servertest.Cluster
	bucket *archivetest.Bucket
}

// atCluster calls f with servers a, b and c, which hold vol0 and have an archive.
func atCluster(t *testing.T, f func(o operator)) { atClusterOf(t, 3, f) }

// atClusterOf is like atCluster, with up to four servers.
func atClusterOf(t *testing.T, n int, f func(o operator)) {
	b := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	servertest.InBubble(t, n, func(o *server.Options) {
		o.Archive, o.Rand = &uploader.Options{Store: b.At(int(o.ID[0]-'a') % 3)}, rand.Uint64
	}, func(_ *testing.T, c *servertest.Cluster) {
		all := []int{0, 1, 2, 3}[:n]
		c.Start(all...)
		c.AwaitHealthy(all...)
		f(operator{c, b})
	})
}

func (o operator) RoundTrip(r *http.Request) (*http.Response, error) {
	rec := httptest.NewRecorder()
	r = r.Clone(r.Context())
	if r.Body == nil { // a server's requests always have one
		r.Body = http.NoBody
	}
	servertest.APIOf(o.Servers[0]).ServeHTTP(rec, r)
	return rec.Result(), nil
}

// do runs a line, and wants that exit status and output with text. It returns all output.
func (o operator) do(line string, code int, text string) string {
	o.T.Helper()
	got, out := o.try(line)
	if got != code || !strings.Contains(out, text) {
		o.T.Fatalf("%s: exit %d, want %d with %q:\n%s", line, got, code, text, out)
	}
	return out
}

// try runs a line, and returns its exit status and all output.
func (o operator) try(line string) (int, string) {
	var out bytes.Buffer
	code := Run(o.T.Context(), strings.Fields(line), Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return o }})
	return code, out.String()
}

// settle lets virtual time pass.
func (o operator) settle() { time.Sleep(20 * time.Second) }

func TestSnapshotExpiresAtADate(t *testing.T) {
	atCluster(t, func(o operator) {
		end := time.Now().Add(time.Hour)
		o.do("snapshot create vol0@dated --expire "+end.Format(time.RFC3339), 0, "is taken")
		o.do("snapshot create vol0@late --expire 1999-12-31", term.ExitUsage, "has passed")
		time.Sleep(time.Until(end) - time.Minute)
		o.do("snapshot list", 0, "vol0@dated")
		time.Sleep(5 * time.Minute)
		o.do("snapshot create vol0@dated", 0, "is taken")
	})
}

func TestSnapshotsAreWrittenVolumeAtName(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create release 1MiB", 0, "release is there")
		o.do("snapshot create vol0@one release@one --hold", 0, "snapshot one of")
		o.do("snapshot create vol0@two --expire 1w", 0, "snapshot two of vol0 is taken")
		o.do("snapshot list", 0, "release@one")
		o.do("snapshot list vol0", 0, "kept for 7 days")
		o.do("snapshot diff vol0@one vol0@two", 0, "was not written between one")
		o.do("snapshot diff vol0@one release@one", term.ExitUsage, "only those of one volume")
		o.do("snapshot remove vol0@one release@one", term.ExitRefused, "blockrepl snapshot release release@one")
		o.do("snapshot release vol0@one", 0, "is released")
		o.do("snapshot remove release@one", term.ExitRefused, "blockrepl snapshot release release@one")
		o.do("snapshot rollback vol0@one --yes", 0, "to undo it: blockrepl snapshot rollback vol0@before-rollback")
		o.do("snapshot remove vol0", term.ExitUsage, "want VOLUME@NAME") // a slip removes nothing else
		o.do("volume remove vol0@one --yes", term.ExitError, "blockrepl snapshot remove vol0@one")
		o.do("snapshot remove vol0@one", 0, "is removed")
		o.do("snapshot remove vol0@one --dry-run", term.ExitError, "has no snapshot")
		o.do("snapshot rollback "+completionFlag, 0, "vol0@two\n")
		o.do("volume member remove vol0 "+completionFlag, 0, "a\nb\nc\n")
	})
}

func TestOnlyThePlatformRemovesItsSnapshot(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("snapshot create vol0@pve-one", 0, "is taken")
		o.do("snapshot remove vol0@pve-one", term.ExitRefused, "belongs to Kubernetes or Proxmox")
		o.do("snapshot remove vol0@pve-one --as-platform", 0, "is removed")
		o.do("snapshot create vol0@mine --hold", 0, "is taken")
		o.do("snapshot remove vol0@mine --as-platform", term.ExitRefused, "is held")
	})
}

func TestDryRunsCheckAndChangeNothing(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create old 1MiB", 0, "")
		o.do("volume remove old --yes", 0, "")
		o.do("volume create two 1MiB --servers a,c", 0, "")
		o.do("backup drill two --dry-run", 0, "would be restored") // it waits for the first backup, as a drill does
		o.Connect(0, "db").Write(0, []byte("data"))
		o.settle()
		state := func() string {
			return o.do("volume list", 0, "") + o.do("snapshot list", 0, "") + o.do("events", 0, "")
		}
		before := state()
		for _, tt := range []struct {
			line string
			code int
			text string
		}{
			{"volume rename vol0 db", 0, "would be called db"},
			{"volume rename vol0 two", term.ExitRefused, "has two"},
			{"volume remove two", 0, "two would be removed"},
			{"volume remove vol0", term.ExitRefused, "add --disconnect"},
			{"volume remove vol0 --disconnect", 0, "would be removed"},
			{"volume remove none", term.ExitError, `a volume "none"`},
			{"volume set vol0 iops=2k", 0, "would have"},
			{"volume remove vol0 --copy b", term.ExitRefused, "one of the servers"},
			{"volume undelete old", 0, "would be back"},
			{"volume undelete none", term.ExitError, "no removed volume"},
			{"volume scrub vol0 --repair --winner b", 0, "b: would win"},
			{"volume scrub two --repair --winner b", term.ExitUsage, "has no copy"},
			{"volume member exclude vol0 c", 0, "would continue without c; in sync: a b\n"},
			{"volume resolve vol0 --winner a", term.ExitRefused, "no split brain"},
			{"volume init vol0 --zero", term.ExitRefused, "the volume exists"},
			{"backup drill vol0", 0, "would be restored into a scratch volume"},
			{"server retire c", term.ExitRefused, "has a part in volume"},
			{"server retire x", term.ExitError, "no server x"},
			{"server undrain c", 0, "would accept"},
			{"server heal c", term.ExitRefused, "is running"},
			{"cert revoke db1 --role client", 0, "would revoke"},
			{"journal drop vol0 none", term.ExitError, "no quarantine"},
		} {
			o.do(tt.line+" --dry-run", tt.code, tt.text)
		}
		o.settle()
		if after := state(); after != before {
			o.T.Errorf("before the dry runs:\n%s\nafter them:\n%s", before, after)
		}
		o.Kill(2)
		o.settle()
		o.do("volume member exclude two c --dry-run", term.ExitRefused, "add --no-majority")
		o.do("volume member exclude two c --dry-run --no-majority", 0, "would continue")
		o.do("status two", term.ExitUnhealthy, "suspended")
		o.do("server heal c --dry-run", 0, "nothing to move")
		o.do("server heal c --all-volumes --dry-run", term.ExitRefused, "vol0: still on c")
	})
}

func TestEachOverrideSkipsOnlyItsOwnCheck(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create own 1MiB --servers a", 0, "")
		o.do("snapshot create own@one", 0, "")
		o.ConnectTo(0, "own").Write(0, []byte("data"))
		o.do("snapshot rollback own@one --yes --ignore-space", term.ExitRefused, "add --disconnect")
		o.Kill(1)
		o.Kill(2)
		o.settle()
		o.do("volume create new 1MiB --servers a --dry-run", term.ExitRefused, "add --no-majority")
		o.do("volume create new 1MiB --servers a --ignore-space", term.ExitRefused, "add --no-majority")
		o.do("volume create new 1MiB --servers a --no-majority", 0, "new is there")
		o.do("volume create old 1MiB --servers a --ignore-space --no-majority", 0, "old is there")
		o.do("volume clone own@one twin --dry-run --ignore-space", term.ExitRefused, "add --no-majority")
		o.do("volume clone own@one twin --dry-run --no-majority", 0, "twin")
		o.do("volume clone own@one twin --dry-run --ignore-space --no-majority", 0, "twin")
		o.do("volume clone own@one twin --no-majority", 0, "twin")
		o.do("volume resize vol0 32MiB --ignore-space", term.ExitRefused, "add --no-majority")
		o.do("volume remove own --yes --no-majority", term.ExitRefused, "add --disconnect")
		o.do("volume remove own --yes --disconnect", term.ExitRefused, "add --no-majority")
		o.do("volume remove own --yes --disconnect --no-majority", 0, "own is removed")
	})
}

func TestBackupRemoveDeletesOnlyThoseOfARemovedVolume(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB", 0, "")
		o.ConnectTo(0, "db").Write(0, []byte("data"))
		o.Connect(0, "other").Write(0, []byte("data"))
		o.do("backup wait db", 0, "")
		o.do("backup wait vol0", 0, "")
		id := o.Servers[0].Volume("db").UUID().String()
		o.do("backup remove db --yes", term.ExitRefused, "still exists")
		o.do("volume remove db --yes --disconnect", 0, "")
		o.settle()
		o.do("backup remove db --dry-run", 0, "would delete the backups of db")
		o.do("backup remove db", term.ExitUsage, "add --yes")
		o.do("backup remove db --yes --cluster other", term.ExitRefused, "add --cluster lab")
		o.do("backup verify db --read-data", 0, "")
		o.do("backup remove db --yes", 0, "deleted the backups of db")
		o.do("backup list db", term.ExitError, "no volume")
		o.do("backup verify vol0 --read-data", 0, "")
		left, _ := o.bucket.Copy()
		for name := range left.Objects {
			if strings.Contains(name, id) {
				o.T.Errorf("%s is left", name)
			}
		}
		o.do("volume undelete db", 0, "db is back")
		o.do("backup wait db --timeout 10m", 0, "can be restored")
		o.do("backup drill db", 0, "db passed")
	})
}

func TestBackupVerifyMeansTheLivingVolumeAtAServerWithoutACopy(t *testing.T) {
	atCluster(t, func(o operator) {
		for _, then := range []string{"volume remove db --yes --disconnect", "backup verify db"} {
			o.do("volume create db 1MiB --servers b,c", 0, "")
			o.ConnectTo(1, "db").Write(0, []byte("data"))
			o.do("backup wait db", 0, "")
			o.do(then, 0, "")
			o.settle()
		}
	})
}

func TestStatusHasTheReportOfAVolumesSender(t *testing.T) {
	atCluster(t, func(o operator) {
		o.Connect(0, "writer").Write(0, []byte("data"))
		o.do("backup wait vol0", 0, "")
		o.settle()
		var st client.ClusterStatus
		if err := json.Unmarshal([]byte(o.do("status --json", 0, "")), &st); err != nil {
			o.T.Fatal(err)
		}
		if a := st.ClusterVolume("vol0").Archive; a == nil || !a.Sends || a.Bases == 0 {
			o.T.Errorf("the backups of vol0 are %+v", a)
		}
	})
}
