package commands

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

func init() {
	addLines("project show none",
		"project join shop",
		"project join none",
		"project join shop --project-id 12",
		"project join shop --project-id 00000000000000a1",
		"project join shop --undo",
	)
	operationGroups = append(operationGroups, operationGroup{"joins", sceneCalled("healthy"), []operationRow{{
		line:    "project create shop --volumes db",
		request: `PUT /v1/projects/shop {"patterns":["db"]}`,
	}, {
		line:    "project join none",
		request: `POST /v1/projects/none/join {}`,
		refusal: client.CauseNotFound,
	}, {
		line:    "project join shop --project-id 00000000000000a1",
		request: `POST /v1/projects/shop/join {"id":"00000000000000a1"}`,
	}}})
}

// openShop creates the project shop with two volumes, revokes eve, and waits for the backups.
func (o operator) openShop() {
	o.do("project create shop --volumes shop-* --max-volumes 2 --project-id 00000000000000a1", 0, "")
	for _, name := range []string{"shop-a", "shop-b"} {
		o.do("volume create "+name+" 1MiB", 0, "")
		o.put(name, 0, "Monday")
	}
	o.Must(nil, o.Servers[0].Directory().Commit(o.T.Context(), false, directory.Revocation{Name: "eve", Until: time.Now().UTC()}.Entry()))
	o.do("backup wait --all", 0, "")
}

// wantShopsPast checks whether an operator of shop gets the backup and the audit entries of another cluster's volume.
func (o operator) wantShopsPast(uuid string, want bool) {
	o.T.Helper()
	ann := access.With(o.T.Context(), access.Identity{Kind: access.Certificate, Name: "ann", Role: access.Operator, Projects: []string{"shop"}})
	a := o.Operator(len(o.Servers) - 1)
	trail, err := a.Audit(ann, client.AuditQuery{Volume: uuid})
	o.Must(nil, err)
	seen := slices.ContainsFunc(trail.Entries, func(e client.AuditEntry) bool { return e.Command == "volume create" })
	_, err = a.PlanRestore(ann, "shop-old", client.FromArchiveRequest{Volume: uuid})
	if seen != want || (err == nil) != want {
		o.T.Errorf("the operator sees the creation: %t, and her restore gives %v; want access: %t", seen, err, want)
	}
}

func (o operator) refusesEve() bool {
	return o.Servers[0].Directory().Metadata().Revokes(directory.Certificate{Role: "admin", Name: "eve"}) != nil
}

func TestRestoreOfAllBringsTheSettingsBack(t *testing.T) {
	atCluster(t, func(o operator) {
		o.openShop()
		uuid := o.Servers[0].Volume("shop-a").UUID().String()
		o.do("project set shop --max-volumes 1 --max-retained 3GiB", 0, "") // which must keep no volume out
		next, _ := o.burnDown(3, "lab")
		next.do("project create early --volumes early-*", 0, "")
		next.do("backup wait --all", 0, "") // the new cluster's settings must erase nothing
		next.do("backup restore --all shop-* --dry-run", 0, "would take over from the archive: revoked certificates (eve), new projects (shop), the audit trail")
		next.do("backup restore --all shop-a --volumes-only", 0, "shop-a is ready")
		next.do("project show shop", term.ExitError, "no project")
		next.do("backup restore --all shop-*", 0, "new projects (shop)")
		next.want("shop-b", 0, "Monday")
		next.do("project show shop", 0, "of 3 GiB")
		next.do("volume create shop-c 1MiB", term.ExitRefused, "quota")
		next.do("audit", 0, "project set")
		if !next.refusesEve() {
			t.Error("the revocation is lost")
		}
		next.do("project create shop --volumes other-*", term.ExitRefused, "already")
		next.do("project create shop --volumes shop-* --max-volumes 9 --project-id 00000000000000a1", 0, "") // the manual of 0.5.0 says so
		next.do("project create shop --volumes shop-*", term.ExitRefused, "already")
		next.do("backup restore --all shop-*", 0, "")
		next.do("project show shop --json", 0, `"volumes": 9`)
		next.wantShopsPast(uuid, true)
	})
}

func TestRestoreOfAllFailsForDamagedSettingsButBringsTheVolumes(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.openShop()
		next, _ := o.burnDown(1, "lab")
		list, err := objstore.ListObjects(o.T.Context(), o.bucket.At(0), objstore.SettingsDir)
		o.Must(nil, err)
		for _, object := range list {
			o.Must(nil, o.bucket.At(0).Put(o.T.Context(), objstore.Join(objstore.SettingsDir, object.Name), []byte("rot"), false))
		}
		wantAll(t, next.do("backup restore --all shop-*", term.ExitError, "may be incomplete"), "shop-a is ready")
	})
}

func TestStandbySiteFollowsTheSettings(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.openShop()
		site, _ := o.secondSite(1, "two")
		site.do("backup follow memory shop-* --volumes-only", 0, "")
		time.Sleep(2 * time.Minute)
		site.do("project show shop", term.ExitError, "no project")
		site.do("backup follow memory shop-*", 0, "new projects (shop)")

		// The standby of the removed volume stays, and so the standbys exceed both quotas.
		o.do("project set shop --quota 3MiB", 0, "")
		o.do("volume remove shop-b --yes", 0, "")
		o.do("volume create shop-c 1MiB", 0, "")
		o.put("shop-c", 0, "Tuesday")
		time.Sleep(2 * time.Minute)
		site.do("audit shop-c", 0, "lab/a")
		o.do("volume resize shop-a 2MiB", 0, "")
		time.Sleep(time.Minute)
		site.wantUse(4, 3, 0)

		o.do("project set shop --max-volumes 9 --quota off", 0, "")
		o.do("backup wait --all", 0, "")
		uuid := o.Servers[0].Volume("shop-a").UUID().String()
		o.Kill(0)
		site.do("backup activate --all", 0, "activated shop-c")
		site.do("project show shop --json", 0, `"volumes": 9`)
		site.wantShopsPast(uuid, true)
		if !site.refusesEve() {
			t.Error("the revocation is lost")
		}
	})
}

func TestJoinGivesATeamTheBackupsOfItsOtherID(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.openShop()
		uuid := o.Servers[0].Volume("shop-a").UUID().String()
		site, _ := o.secondSite(1, "two")
		site.do("project create shop --volumes shop-*", 0, "")
		site.do("project create blog --volumes blog-*", 0, "")
		site.do("backup follow memory shop-*", 0, "blockrepl project join shop")
		time.Sleep(2 * time.Minute)
		site.do("status", 0, "blockrepl project join shop")
		site.do("project join blog", term.ExitRefused, "no other cluster")
		site.do("project join shop --dry-run", 0, "would have the id 00000000000000a1")
		site.wantShopsPast(uuid, false)
		site.do("project join shop", 0, "of the cluster lab")
		site.do("project join shop", 0, "already")
		site.do("project join blog --project-id 00000000000000a1", term.ExitRefused, "project shop has the id")
		site.wantShopsPast(uuid, true)
		time.Sleep(2 * time.Minute)
		if out := site.do("status", 0, ""); strings.Contains(out, "project join") {
			t.Errorf("after the join: %s", out)
		}
		site.do("project join shop --undo", 0, "no longer has")
		site.wantShopsPast(uuid, false)

		o.Kill(0)
		o.bucket.Lose(objstore.SettingsDir, func(names []string) []string { return names }) // as in an archive of 0.5.0
		site.do("project join shop", 0, "has the id 00000000000000a1")
		site.do("project show shop", 0, "00000000000000a1")
	})
}

func TestUnsavedSettingsShowInTheWaitAndTheStatus(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.do("volume remove vol0 --yes", 0, "")
		o.do("backup wait --all", 0, "")
		o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0)
		o.do("project create shop --volumes shop-*", 0, "")
		o.do("backup wait --all --timeout 4m", term.ExitUnhealthy, "all of the projects")
		o.do("status", 0, "cannot back up the projects")
		o.bucket.SetFaults(archivetest.Faults{}, 0)
		o.do("backup wait --all", 0, "")
	})
}

func TestPolicyThatDeniesTheSettingsFailsNoCommand(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.bucket.SetFaults(archivetest.Faults{Denies: objstore.SettingsDir}, 0)
		o.openShop()
		o.do("backup wait --all", 0, "are not backed up")
		o.Must((&retention.Pruner{Store: o.bucket.At(0), Age: time.Hour}).PruneShared(o.T.Context()))
		next, _ := o.burnDown(1, "lab")
		next.do("backup restore --all shop-*", 0, "allow the keys to read settings/")
		next.want("shop-a", 0, "Monday")
	})
}

func TestAdoptedQuotaRefusesNoStepOfARestore(t *testing.T) {
	atCluster(t, func(o operator) {
		o.openShop()
		for _, name := range []string{"shop-a", "shop-b"} { // two volumes, so that another server fills one
			o.do("snapshot create "+name+"@one", 0, "")
			o.do("volume resize "+name+" 2MiB", 0, "")
			o.do("snapshot create "+name+"@two", 0, "")
			o.do("volume set "+name+" iops=5000", 0, "")
		}
		o.do("project set shop --max-snapshots 1 --quota 1MiB --max-iops 1000", 0, "")
		o.do("backup wait --all", 0, "")
		next, _ := o.burnDown(3, "lab")
		next.do("backup restore --all shop-* --with-snapshots", 0, "")
		wantAll(t, next.do("snapshot list", 0, ""), "shop-a@two", "shop-b@two")
		next.do("snapshot create shop-a@three", term.ExitRefused, "quota")
	})
}

func TestActivationTakesTheLastSettingsUnlessItIsRefused(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.openShop()
		site, _ := o.secondSite(1, "two")
		site.do("backup follow memory shop-*", 0, "")
		time.Sleep(time.Minute)
		site.do("backup follow --stop", 0, "") // so that the job takes nothing over
		o.do("project set shop --volumes shop-a", 0, "")
		o.do("backup wait --all", 0, "")
		o.Kill(0)
		site.do("backup activate none", term.ExitError, "no standby")
		site.do("backup activate --all", 0, "changed projects (shop)")
	})
}
