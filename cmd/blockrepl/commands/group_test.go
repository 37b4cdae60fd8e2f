package commands

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// atMachine runs f with the group vm1, whose volumes vm1-db and log have different masters. They held "monday" at the
// group's snapshot both, and hold "friday" now.
func atMachine(t *testing.T, f func(o operator)) {
	atCluster(t, func(o operator) {
		o.do("volume create vm1-db 1MiB --servers b,a,c --group vm1", 0, "")
		o.do("volume create log 1MiB --servers c,a,b", 0, "")
		o.PutDay("vm1-db", "monday", "apart")
		o.PutDay("log", "monday", "apart")
		o.do("volume set log group=vm1", 0, "group vm1")
		o.do("snapshot create group:vm1@both", 0, "snapshot both of log vm1-db is taken at one instant")
		o.PutDay("vm1-db", "friday", "later")
		o.PutDay("log", "friday", "later")
		o.settle()
		f(o)
	})
}

func (o operator) wantGroup(group string, want ...string) {
	o.T.Helper()
	list, err := o.Operator(0).Group(o.T.Context(), group)
	var got []string
	for _, v := range list {
		got = append(got, v.Name)
	}
	if err != nil || !slices.Equal(got, want) {
		o.T.Errorf("group %s has %q, %v; want %q", group, got, err, want)
	}
}

// scheduledOf returns the name and the exact time of each scheduled snapshot of a volume.
func (o operator) scheduledOf(volume string) (list []string) {
	o.T.Helper()
	all, err := o.Operator(0).Snapshots(o.T.Context(), volume)
	o.Must(nil, err)
	for _, b := range all.Snapshots {
		if b.Schedule != "" {
			list = append(list, b.Name+" "+b.Time.Format(time.RFC3339Nano))
		}
	}
	return list
}

func TestSnapshotCommandsTakeTheNameOfAGroup(t *testing.T) {
	atMachine(t, func(o operator) {
		wantAll(o.T, o.do("snapshot list group:vm1", 0, ""), "log@both", "vm1-db@both")
		o.do("snapshot rollback group:vm1@apart --yes", term.ExitRefused, "one command for each")
		o.do("snapshot rollback group:vm1@both --yes", 0, "")
		o.WantDay(0, "vm1-db", "monday")
		o.WantDay(0, "log", "monday")

		o.do("snapshot hold group:vm1@both", 0, "snapshot both of vm1-db is held")
		o.do("snapshot remove group:vm1@both", term.ExitRefused, "snapshot both of log vm1-db is held")
		o.do("snapshot release group:vm1@both", 0, "snapshot both of log is released")
		o.do("snapshot publish group:vm1@both", term.ExitUsage, "one volume")
		o.do("snapshot remove group:vm1@both", 0, "snapshot both of log vm1-db is removed")

		o.do("snapshot create group:none@x", term.ExitError, `no volume is in the group "none"`)
		o.do("snapshot create group:@x", term.ExitUsage, "1 to 64 letters")
		o.do("volume set log group=a/b", term.ExitUsage, "want a name")
	})
}

func TestGroupKnowsItsVolumesWhateverHappensToThem(t *testing.T) {
	atMachine(t, func(o operator) {
		o.do("volume rename log vm1-log", 0, "")
		o.wantGroup("vm1", "vm1-db", "vm1-log")
		o.do("volume remove vm1-log --yes", 0, "")
		o.wantGroup("vm1", "vm1-db")
		o.do("volume undelete vm1-log", 0, "")
		o.wantGroup("vm1", "vm1-db", "vm1-log")
		o.settle()
		o.do("volume set vm1-log group=off", 0, "")
		o.wantGroup("vm1", "vm1-db")

		// No server that runs has the volume, and yet the group gets no snapshot without it.
		o.do("volume create alone 1MiB --servers c --group vm1", 0, "")
		o.Kill(2)
		o.settle()
		o.wantGroup("vm1", "alone", "vm1-db")
		o.do("snapshot create group:vm1@half", term.ExitError, "no snapshot was taken")
		o.Kill(1)
		o.settle()
		o.do("snapshot list group:vm1", term.ExitRefused, "cannot know the volumes of group vm1")
	})
}

func TestGroupIsClonedIntoANewGroup(t *testing.T) {
	atMachine(t, func(o operator) {
		o.do("volume clone group:vm1@both vm1", term.ExitRefused, "there is a group vm1")
		o.do("volume clone group:vm1@both vm2 --size 2MiB", term.ExitUsage, "about one volume")
		o.do("volume clone group:vm1@both vm2 --group x", term.ExitUsage, "leave --group out")
		o.do("volume clone group:vm1 vm2", term.ExitUsage, "want group:GROUP@SNAPSHOT")
		o.do("volume clone group:vm1@both vm2", 0, "")
		o.wantGroup("vm2", "vm2-db", "vm2-log")
		o.WantDay(0, "vm2-db", "monday")
		o.WantDay(0, "vm2-log", "monday")

		o.do("volume clone log@both single", 0, "")
		o.do("volume clone log@both far --servers a,b", 0, "")
		o.settle()
		o.wantGroup("vm1", "log", "vm1-db")
	})
}

func TestGroupIsRestoredAtOneSnapshot(t *testing.T) {
	atMachine(t, func(o operator) {
		o.do("backup wait --all", 0, "")
		o.do("backup restore group:vm2 --source group:vm1", term.ExitUsage, "only at a snapshot")
		o.do("backup restore group:vm2 --source group:vm1 --at -1m", term.ExitUsage, "only at a snapshot")
		o.do("backup restore vm2 --source group:vm1@both", term.ExitUsage, "restored as a group")
		o.do("backup restore group:vm2 --source group:vm1@apart", term.ExitRefused, "one command for each")
		o.do("backup restore group:vm2 --source group:vm1@none", term.ExitRefused, `no snapshot "none" of`)
		o.do("backup restore group:vm1 --at both", term.ExitRefused, "no volume was changed")
		o.do("backup restore group:vm2 --source group:vm1@both", 0, "vm2-log holds")
		o.wantGroup("vm2", "vm2-db", "vm2-log")
		o.WantDay(0, "vm2-db", "monday")
		o.WantDay(0, "vm2-log", "monday")

		o.do("backup restore single --source log", 0, "the group is left out")
		o.wantGroup("vm1", "log", "vm1-db")

		o.do("volume remove log --yes", 0, "")
		o.do("volume remove vm1-db --yes", 0, "")
		o.settle()
		o.do("backup restore group:vm1 --at both", 0, "")
		o.wantGroup("vm1", "log", "vm1-db")
		o.WantDay(0, "log", "monday")
	})
}

func TestScheduleSnapshotsAGroupAtOneInstant(t *testing.T) {
	slowBeats := func(o *server.Options) { o.PeerTimeout = 30 * time.Second }
	servertest.InBubble(t, 3, slowBeats, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		o := operator{Cluster: c}
		wantOnePast := func(count int, newest string) {
			t.Helper()
			want := o.scheduledOf("db")
			if len(want) != count || !strings.HasPrefix(want[count-1], newest) {
				t.Fatalf("db has %q, want %d snapshots up to %s", want, count, newest)
			}
			for _, volume := range []string{"boot", "log"} {
				if got := o.scheduledOf(volume); !slices.Equal(got, want) {
					t.Fatalf("%s has %q, and db %q", volume, got, want)
				}
			}
		}
		o.do("volume create boot 1MiB --servers a,b,c --group vm1", 0, "")
		o.do("volume create db 1MiB --servers c,a,b --group vm1", 0, "")
		o.do("volume create log 1MiB --servers b,a,c --group vm1", 0, "")
		o.do("volume set db snapshots=hourly:1", 0, "")
		o.do("volume set log snapshots=hourly:2", 0, "")
		time.Sleep(time.Minute)
		wantOnePast(1, "hourly.20000101-00")

		c.Kill(2) // the master that takes the snapshots
		time.Sleep(2 * time.Minute)
		c.Start(2)
		time.Sleep(2 * time.Hour)
		wantOnePast(2, "hourly.20000101-02")

		// Each change would leave the group with hourly:1.
		for _, change := range []string{"log snapshots=off", "log group=off"} {
			if code, out := o.try("volume set " + change); code == 0 || !strings.Contains(out, "of boot") || !strings.Contains(out, "--accept-loss") {
				t.Errorf("%s: exit %d, want a refusal that names the loss of boot:\n%s", change, code, out)
			}
		}
		o.do("volume set log snapshots=off --accept-loss", 0, "")
		time.Sleep(time.Minute)
		wantOnePast(1, "hourly.20000101-02")
	})
}

// A volume that came or went changed the schedule of its group, which then deleted snapshots of the others unasked.
func TestVolumeThatEntersOrLeavesCostsItsGroupNoSnapshot(t *testing.T) {
	slowBeats := func(o *server.Options) { o.PeerTimeout = 30 * time.Second }
	servertest.InBubble(t, 3, slowBeats, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		o := operator{Cluster: c}
		wantKept := func(count int) {
			t.Helper()
			time.Sleep(2 * time.Minute)
			if got := o.do("snapshot list db", 0, ""); strings.Count(got, "hourly.") != count {
				t.Fatalf("want %d scheduled snapshots, got:\n%s", count, got)
			}
		}
		o.do("volume create db 1MiB --group vm1", 0, "")
		o.do("volume create short 1MiB --group vm1 --snapshots hourly:1", 0, "")
		o.do("volume create long 1MiB --group vm1 --snapshots hourly:2", 0, "")
		o.do("snapshot create db@base", 0, "")
		time.Sleep(time.Hour)
		wantKept(2)

		o.do("volume remove long --yes", term.ExitRefused, "which only the schedule of long keeps")
		o.do("volume remove short --yes", 0, "")
		o.do("volume remove long --yes", 0, "") // the schedule ends, and its snapshots stay
		for _, command := range []string{
			"volume undelete short",
			"volume create new 1MiB --group vm1 --snapshots hourly:1",
			"volume clone db@base new --group vm1 --snapshots hourly:1",
		} {
			o.do(command, term.ExitRefused, "volume set db snapshots=hourly:1")
		}
		o.do("volume create new.partial 1MiB", 0, "") // as an import or a restore does
		o.do("volume set new.partial group=vm1 snapshots=hourly:1 --accept-loss", term.ExitRefused, "all of group vm1")
		wantKept(2)

		o.do("volume undelete long", 0, "")
		o.do("volume undelete short", 0, "")
		o.settle()
		o.do("volume remove long --yes --accept-loss", 0, "")
		wantKept(1)
	})
}

func TestOperatorJoinsOnlyTheGroupsOfHerProjects(t *testing.T) {
	atMachine(t, func(o operator) {
		o.do("project create shop --volumes shop-*", 0, "")
		o.do("volume create shop-db 1MiB --servers b,a,c", 0, "")
		o.do("snapshot create shop-db@one", 0, "")
		o.do("backup wait shop-db", 0, "")
		ctx := access.With(o.T.Context(), access.Identity{Kind: access.Certificate, Name: "ann", Role: access.Operator, Projects: []string{"shop"}})
		a := client.NewWithTransport("unix:test", o)
		foreign := map[string]string{"group": "vm1"}
		forbidden := o.WantCause(client.CauseForbidden)
		forbidden(a.Set(ctx, "shop-db", client.SetRequest{Group: new("vm1")}))
		forbidden(a.Create(ctx, "shop-new", client.CreateRequest{SizeBytes: 1 << 20, Group: "vm1"}))
		forbidden(a.Clone(ctx, "shop-db", client.CloneRequest{At: "one", To: "shop-clone", Options: foreign}, nil))
		if _, err := a.RestoreBackup(ctx, "shop-old", client.RestoreJobRequest{Source: "shop-db", Options: foreign}, func(client.RestoreUpdate) {}); err == nil {
			o.T.Error("a restore into a foreign group succeeds")
		}
		o.wantGroup("vm1", "log", "vm1-db")
		if list, err := a.Group(ctx, "vm1"); err != nil || len(list) > 0 {
			o.T.Errorf("a foreign group shows %v, %v", list, err)
		}
		o.Must(a.Set(ctx, "shop-db", client.SetRequest{Group: new("shop-vm")}))
	})
}

func TestNameInCopy(t *testing.T) {
	for volume, want := range map[string]string{"vm1": "vm2", "vm1-db": "vm2-db", "vm1.log": "vm2.log", "vm10-db": "vm2-vm10-db", "log": "vm2-log"} {
		if got := nameInCopy(volume, "vm1", "vm2"); got != want {
			t.Errorf("%s: got %s, want %s", volume, got, want)
		}
	}
}
