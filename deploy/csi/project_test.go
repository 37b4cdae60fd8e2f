package main

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
)

func TestNameFitsAPatternOfTheProject(t *testing.T) {
	const pv = "pvc-" + someUUID
	long := strings.Repeat("x", projectPrefixMax)
	for _, c := range []struct{ patterns, has, want string }{
		{"db a?* *-b shop-* cart-*", "shop-db", "shop-csi-" + pv},
		{"shop-* cart-*", "cart-csi-" + pv + client.PartialSuffix, "cart-csi-" + pv},
		{"csi-*", "", "csi-" + pv},
		{long + "*", "", long + "csi-_" + digest(pv, digestLength)},
		{long + "x* db", "", ""},
	} {
		p := client.ProjectDetail{Project: client.Project{Patterns: strings.Fields(c.patterns)}, Volumes: []client.ProjectVolume{{Name: c.has}}}
		got, err := chooseName(&p, pv)
		if got != c.want || err == nil && (!ownVolume(got, "shop") || !client.ValidName(got+client.PartialSuffix)) {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
	if ownVolume("shop-iscsi-1", "shop") {
		t.Error("an operator's volume counts as the driver's")
	}
}

func TestClassPutsAClaimIntoTheProjectOfItsNamespace(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Minute)
	d := r.startController("c")
	want := func(name string) *claim {
		return &claim{name: name, parameters: claimOf(name, projectKey, "team-"+namespaceVariable)}
	}
	wantCode(t, "no project", errOf(d.CreateVolume(d.ctx(), want("db").request())), codes.InvalidArgument)
	must(r.admin.CreateProject(t.Context(), "team-shop", client.ProjectRequest{Patterns: []string{"shop-*"}, Volumes: new(int64(1))}))(t)
	db := d.create(*want("db"))
	if again := d.create(*want("db")); again.VolumeId != db.VolumeId {
		t.Errorf("got %v after %v", again.Volume, db.Volume)
	}
	wantCode(t, "beyond the quota", errOf(d.CreateVolume(d.ctx(), want("log").request())), codes.ResourceExhausted)
	must(r.admin.Snapshot(t.Context(), "shop-csi-db", client.SnapshotRequest{Name: "kept", Hold: true}))(t)
	wantCode(t, "an admin's hold", d.delete(db), codes.FailedPrecondition)
}
