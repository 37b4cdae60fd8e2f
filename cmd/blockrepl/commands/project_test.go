package commands

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// wantUse fails the test unless project shop uses so many MiB, volumes and snapshots.
func (o operator) wantUse(mib, volumes, snapshots int64) {
	o.T.Helper()
	want := client.ProjectUse{SizeBytes: mib << 20, Volumes: volumes, Snapshots: snapshots}
	if p, err := o.Operator(0).Project(o.T.Context(), "shop"); err != nil || p.Use != want {
		o.T.Fatalf("project shop uses %+v, want %+v: %+v, %v", p.Use, want, p.Volumes, err)
	}
}

// overQuota wants a line and its dry run refused with text.
func (o operator) overQuota(line, text string) {
	o.T.Helper()
	o.do(line+" --dry-run", term.ExitRefused, text)
	o.do(line, term.ExitRefused, text)
}

func TestQuotaRefusesEveryWayToGrowButNoWrite(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --quota 3MiB", 0, "project shop is created")
		o.do("volume create shop-a 1MiB --servers b,a,c", 0, "")
		o.put("shop-a", 0, "Monday")
		o.do("snapshot create shop-a@monday", 0, "")
		o.do("backup wait shop-a", 0, "")
		o.do("volume create shop-old 1MiB", 0, "")
		o.do("volume remove shop-old --yes", 0, "")
		o.do("volume resize shop-a 2MiB", 0, "")

		// A clone and a restore fit exactly, although each has two volumes for a moment.
		for _, line := range []string{"volume clone shop-a@monday shop-b", "backup restore shop-b --source shop-a --at monday"} {
			o.do(line, 0, "")
			o.wantUse(3, 2, 1)
			o.do("volume remove shop-b --yes", 0, "")
		}
		o.do("volume create shop-b 1MiB", 0, "")
		const full = "project shop has a quota of 3 MiB for the sizes of its volumes, uses 3 MiB, and this command needs 1 MiB more"
		for _, line := range []string{"volume create shop-c 1MiB", "volume create shop-a.partial 1MiB", "volume resize shop-a 3MiB", "volume clone shop-a@monday shop-c",
			"backup restore shop-c --source shop-a --at monday", "volume undelete shop-old", "volume rename vol0 shop-c", "project set shop --volumes shop-*,vol0"} {
			o.overQuota(line, full)
		}
		o.wantUse(3, 2, 1)

		o.do("project set shop --quota 1MiB", 0, "warning: project shop is over its quota, and cannot grow: size 3 MiB of 1 MiB")
		o.do("status", term.ExitUnhealthy, "project shop is over its quota")
		o.do("status shop-a", 0, "project shop is over its quota")
		o.put("shop-a", 1<<20, "Tuesday")
		o.do("volume rename shop-b shop-c", 0, "")
		o.do("volume rename shop-c free", 0, "")
		o.do("project set shop --quota off --max-volumes 1", 0, "")
		o.overQuota("volume create shop-d 1MiB", "a quota of 1 volumes, uses 1")
		o.do("volume resize shop-a 9MiB", 0, "")
		o.wantUse(9, 1, 1)
		o.do("volume list", 0, "shop-*    9 MiB  1 of 1")
		o.do("volume show shop-a", 0, "shop: size 9 MiB, volumes 1 of 1, snapshots 1")
		body, err := o.Operator(2).Get(o.T.Context(), "/metrics")
		o.Must(nil, err)
		metrics, _ := io.ReadAll(body)
		for _, want := range []string{`project_quota_volumes{cluster="lab",project="shop"} 1`, `volume_project{cluster="lab",project="shop",volume="shop-a"} 1`} {
			if !strings.Contains(string(metrics), want) {
				t.Errorf("the metrics lack %s", want)
			}
		}
	})
}

func TestConcurrentCommandsFillAQuotaExactly(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --max-volumes 4", 0, "")
		var passed atomic.Int64
		var all sync.WaitGroup
		for i := range 9 {
			all.Go(func() {
				if code, _ := o.at(i % 3).try(fmt.Sprintf("volume create shop-%d 1MiB --copies 1", i)); code == 0 {
					passed.Add(1)
				}
			})
		}
		if all.Wait(); passed.Load() != 4 {
			t.Errorf("%d creations have passed, want 4", passed.Load())
		}
		o.wantUse(4, 4, 0)
	})
}

func TestRenameSeesARunningResize(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --quota 2MiB", 0, "")
		o.do("volume create free 1MiB --servers a,b,c", 0, "")
		master := o.Servers[0]
		resize, err := master.Projects().Grant(o.T.Context(), master.Volume("free"), volume.QuotaChange{SizeBytes: 3 << 20})
		o.Must(nil, err)
		o.do("volume rename free shop-a", term.ExitRefused, "project shop has a quota of 2 MiB")
		resize.End(o.T.Context())
		o.do("volume rename free shop-a", 0, "")
		o.wantUse(1, 1, 0)
	})
}

func TestResizeLearnsAQuotaThatItsMasterHasMissed(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create shop-a 1MiB --servers a,b,c", 0, "")
		shop := directory.Project{ID: "00000000000000a1", Name: "shop", Patterns: []string{"shop-*"}, Quota: client.ProjectQuota{SizeBytes: 2 << 20}}
		list := directory.ProjectList{Version: directory.Ballot{Number: 1}, Projects: []directory.Project{shop}}
		for i, s := range o.Servers[1:] {
			o.Must(nil, s.Directory().Merge(o.Addrs[1+i].ID, []directory.Entry{list.Entry()}))
		}
		o.do("volume resize shop-a 3MiB", term.ExitRefused, "project shop has a quota of 2 MiB")
	})
}

func TestResizeWithoutAQuotaNeedsNoMajority(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --quota 2MiB", 0, "")
		o.do("volume create free 1MiB --servers a", 0, "")
		o.Kill(1)
		o.Kill(2)
		o.do("volume resize free 3MiB", 0, "")
	})
}

func TestQuotaOfSnapshotsCountsAllVolumes(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create shop-a 1MiB --servers b,a,c", 0, "")
		o.do("volume create shop-b 1MiB --servers c,a,b --history 1h", 0, "")
		o.do("snapshot create shop-a@one", 0, "")
		o.do("project create shop --volumes shop-* --max-snapshots 2", 0, "these volumes have entered it: shop-a")
		time.Sleep(time.Second)
		o.do("snapshot create shop-a@group shop-b@group", term.ExitRefused, "a quota of 2 snapshots")
		o.wantUse(2, 2, 1)
		o.do("snapshot create shop-b@two --expire 1min", 0, "")
		o.overQuota("snapshot create shop-a@three", "a quota of 2 snapshots, uses 2")
		o.overQuota("snapshot rollback shop-a@one --yes", "needs a snapshot to undo it, but project shop has a quota")
		o.do("snapshot remove shop-a@one", 0, "")
		o.do("snapshot create shop-b@three", 0, "")
		o.do("snapshot remove shop-b@three", 0, "")
		time.Sleep(70 * time.Second) // two expires
		o.do("snapshot create shop-a@group shop-b@group", 0, "")
		o.wantUse(2, 2, 2)

		// A schedule waits for room, and then replaces its own snapshot although the project is full.
		o.do("volume set shop-a snapshots=hourly:1", 0, "")
		o.settle()
		o.do("jobs", 0, "a quota of 2 snapshots")
		o.do("snapshot remove shop-b@group", 0, "")
		time.Sleep(2 * time.Minute)
		first := o.do("snapshot list shop-a --json", 0, "hourly.")
		time.Sleep(time.Hour)
		name := first[strings.Index(first, "hourly."):][:len("hourly.20060102-150405")]
		if list := o.do("snapshot list shop-a", 0, "hourly."); strings.Contains(list, name) {
			t.Errorf("the schedule has not replaced %s:\n%s", name, list)
		}
		o.wantUse(2, 2, 2)
	})
}

func TestVolumesGetTheCeilingsOfTheirProject(t *testing.T) {
	atCluster(t, func(o operator) {
		want := func(name string, iops int64) {
			t.Helper()
			time.Sleep(time.Second)
			for i, s := range o.Servers {
				var got int64
				if limits := s.Volume(name).Throttle().Status(); limits != nil {
					got = limits.IOPS
				}
				if got != iops {
					t.Errorf("%s has iops %d on server %d, want %d", name, got, i, iops)
				}
			}
		}
		o.do("volume create shop-a 1MiB --servers a,b,c --iops 5k", 0, "")
		o.put("shop-a", 0, "Monday")
		o.do("backup wait shop-a", 0, "")
		o.do("project create shop --volumes shop-* --max-iops 2k", 0, "")
		want("shop-a", 2000)
		o.do("backup restore shop-b --source shop-a", 0, "")
		o.overQuota("volume set shop-b iops=3k", "project shop allows a volume at most iops 2000")
		o.overQuota("volume create shop-c 1MiB --iops 3k", "project shop allows a volume at most iops 2000")
		o.do("volume set shop-b iops=1k", 0, "")
		want("shop-b", 1000)
		o.do("volume rename vol0 shop-c", 0, "")
		o.Kill(1)
		o.Start(1)
		want("shop-c", 2000)
		o.do("project remove shop", term.ExitRefused, "--keep-volumes")
		o.do("project remove shop --keep-volumes", 0, "only if that has the same id")
		want("shop-a", 5000)
		want("shop-c", 0)
	})
}

func TestVolumeTableWaitsForRoomInTheQuota(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --quota 1MiB", 0, "")
		o.do("volume create shop-a 1MiB", 0, "")
		table := o.Volume
		table.Name = "shop-b"
		for _, s := range o.Servers {
			if _, problems := s.UseSections(o.T.Context(), []volume.Options{o.Volume, table}, nil); problems != nil {
				t.Fatal(problems)
			}
		}
		o.settle()
		o.do("jobs", 0, "volume shop-b: project shop has a quota of 1 MiB")
		o.wantUse(1, 1, 0)
		o.do("volume remove shop-a --yes", 0, "")
		o.settle()
		o.do("status shop-b", 0, "healthy")
		o.wantUse(1, 1, 0)
	})
}

func TestRemovedVolumesAndBackupsStayWithTheirProject(t *testing.T) {
	atCluster(t, func(o operator) {
		var shop client.Project
		o.Must(nil, json.Unmarshal([]byte(o.do("project create shop --volumes shop-* --json", 0, "")), &shop))
		o.do("project create dbs --volumes *-db", term.ExitRefused, "a volume named shop-db would belong to project shop (shop-*) too")
		o.do("volume create shop-a 1MiB", 0, "")
		o.put("shop-a", 0, "Monday")
		id := o.Servers[0].Volume("shop-a").UUID()
		o.do("backup wait shop-a", 0, "")
		o.do("volume remove shop-a --yes", 0, "")
		o.do("project set shop --volumes cart-*", 0, "")
		o.do("project create mall --volumes shop-*", 0, "")
		if list, err := o.Operator(1).Volumes(o.T.Context()); err != nil || len(list.Removed) != 1 || list.Removed[0].Project != "shop" {
			t.Errorf("the removed volumes are %+v, %v", list.Removed, err)
		}

		next, _ := o.burnDown(1, "lab")
		next.do("backup list --json", 0, `"project_id": "`+shop.ID+`"`)
		next.do("project create shop --volumes shop-*", 0, "")
		next.do("project create heir --volumes heir-* --project-id "+shop.ID, 0, "")
		if p, _ := next.Servers[0].Directory().Metadata().ProjectOfBackup(id, shop.ID); p.Name != "heir" {
			t.Errorf("the backup belongs to %q", p.Name)
		}
	})
}

func TestQuotaHoldsForImports(t *testing.T) {
	file := filepath.Join(t.TempDir(), "disk.raw")
	if err := os.WriteFile(file, []byte(strings.Repeat("x", 1<<20)), 0o600); err != nil {
		t.Fatal(err)
	}
	s := startReloadable(t, makePKI(t, "lab", "--for-server", "a=h"), "")
	do := func(line string, want int, text string) {
		t.Helper()
		var out strings.Builder
		if code := Run(t.Context(), strings.Fields(line+" --admin "+s.admin), Env{Stdout: &out, Stderr: &out}); code != want || !strings.Contains(out.String(), text) {
			t.Fatalf("%s: exit %d, want %d with %q:\n%s", line, code, want, text, &out)
		}
	}
	do("project create shop --volumes shop-* --quota 1MiB", 0, "")
	do("volume import "+file+" shop-a --format raw", 0, "")
	for _, flag := range []string{" --dry-run", ""} {
		do("volume import "+file+" shop-b --format raw"+flag, term.ExitRefused, "project shop has a quota of 1 MiB")
	}
	s.end()
}

func TestQuotaHoldsForRestoreJobsAndStandbys(t *testing.T) {
	atCluster(t, func(o operator) {
		for _, name := range []string{"shop-a", "shop-b"} {
			o.do("volume create "+name+" 1MiB", 0, "")
			o.put(name, 0, "Monday")
			o.do("backup wait "+name, 0, "")
		}
		o.do("volume resize shop-b 2MiB", 0, "")
		o.do("backup wait shop-b", 0, "")
		site, _ := o.secondSite(1, "two")
		site.do("project create shop --volumes shop-* --quota 1MiB", 0, "")
		site.do("backup follow "+o.bucket.At(0).String()+" shop-a", 0, "")
		site.settle()
		site.wantUse(1, 1, 0)

		const full = "project shop has a quota of 1 MiB"
		site.do("backup restore --all shop-b --cluster lab", term.ExitRefused, full)
		site.wantUse(1, 1, 0)

		o.do("volume resize shop-a 2MiB", 0, "")
		o.do("backup wait shop-a", 0, "")
		time.Sleep(90 * time.Second) // virtual time, and less than makes a standby late
		wantAll(t, site.do("status", term.ExitUnhealthy, full), "make room in the quota")
		site.do("project set shop --quota 2MiB", 0, "")
		time.Sleep(2 * time.Minute)
		site.do("status", 0, "")
		site.wantUse(2, 1, 0)
	})
}

func TestBadProjectsAreRefused(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		for line, want := range map[string]string{
			"create shop": "name its volumes", "create a/b --volumes x": "are allowed", "create shop --volumes a,,b": "not a pattern", "set shop": "what is to change",
			"create shop --volumes x --quota 0": "or off", "create shop --volumes x --max-snapshots -1": "or off", "create shop --volumes x --max-iops 1": "want a number",
			"create shop --volumes x --project-id 12": "16 hexadecimal digits",
		} {
			o.do("project "+line, term.ExitUsage, want)
		}
		o.do("project show shop", term.ExitError, `there is no project "shop"`)
		o.do("project list", 0, "no projects")
		if _, stored := o.Servers[0].Directory().Metadata().Get(directory.ProjectsKey); stored {
			t.Error("a refused command has stored an entry")
		}
	})
}
