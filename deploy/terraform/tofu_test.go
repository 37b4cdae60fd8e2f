package main

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
)

func startApplied(t *testing.T) *rig {
	r := startRig(t)
	r.apply("create project.shop", "create volume.db", "create volume.files", "create snapshot.first", "create share.db", "create share.files")
	return r
}

func TestChangesKeepTheVolume(t *testing.T) {
	r := startApplied(t)
	was := r.volume("shop-db")
	r.equal("16777216 2000 orders [fast ssd] 3600", *was.SizeBytes, *was.IOPS, *was.Label, *was.Tags, *was.HistorySeconds)
	r.equal("served true true", r.share("shop-db").State, r.share("shop-db").Authenticated, r.share("files").RootSquash)
	if strings.Contains(r.tofu("show"), "twelve-letters") {
		t.Error("OpenTofu shows the secret")
	}

	t.Log("a volume grows together with its quota, and keeps its options")
	r.edit("16 *", "80 *")
	r.fails("apply -auto-approve", "(over_quota)")
	r.edit("48 *", "96 *")
	r.apply("update project.shop", "update volume.db")
	r.equal("83886080 2000", *r.volume("shop-db").SizeBytes, *r.volume("shop-db").IOPS)

	t.Log("what a volume cannot do is an error of the plan")
	r.edit("80 *", "8 *")
	r.fails("plan", "(cannot_shrink)")
	r.fails("apply -auto-approve", "(cannot_shrink)")
	r.edit("8 *", "80 *")
	for _, line := range []string{"shared = true", "copies = 8", `servers = ["a"]`, "iops = -1", `follow = "nobody"`} {
		r.edit("iops = 2000", line)
		r.fails("plan", "(invalid)")
		r.edit(line, "iops = 2000")
	}

	t.Log("zero values are sent, and a rename keeps the snapshot and the share")
	r.edit("iops = 2000", "iops = 0")
	r.edit(`"orders"`, `""`)
	r.edit(`["ssd", "fast"]`, "[]")
	r.edit(`"shop-db"`, `"shop-orders"`)
	r.edit("quota_volumes = 5", "quota_volumes = 0")
	r.edit("root_squash = true", "root_squash = false")
	r.edit("secret =", "# secret =")
	if plan := r.tofu("plan"); !strings.Contains(plan, "the share has no secret") {
		t.Errorf("the plan lacks the cluster's warning:\n%s", plan)
	}
	r.equal("2000 true", *r.volume("shop-db").IOPS, r.share("files").RootSquash)
	r.apply("update project.shop", "update volume.db", "update share.db", "update share.files")
	v := r.volume("shop-orders")
	r.equal(was.UUID+" 0  []", v.UUID, *v.IOPS, *v.Label, *v.Tags)
	r.equal("false false 0", r.share("shop-orders").Authenticated, r.share("files").RootSquash, must(r.admin.GetProject(t.Context(), "shop"))(t).Quota.Volumes)

	t.Log("a project gets its bounds, and the default again")
	r.edit("quota_volumes = 0", "quota_volumes = 0\nquota_retained_bytes = 7777777777\nquota_archived_bytes = 9999999999")
	r.apply("update project.shop")
	p := must(r.admin.GetProject(t.Context(), "shop"))(t)
	r.equal("7777777777 9999999999", p.Retained.BoundBytes, p.Archived.BoundBytes)
	r.edit("7777777777", "-1")
	r.apply("update project.shop")
	r.equal("true", must(r.admin.GetProject(t.Context(), "shop"))(t).Retained.Default)

	t.Log("a loss of history needs consent, and another address replaces only the share")
	r.edit("history_seconds = 3600", "history_seconds = 0")
	r.fails("plan", "(needs_override)", "the whole history", "accept_loss = true")
	r.edit("history_seconds = 0", "history_seconds = 0\naccept_loss = true")
	r.edit("192.0.2.200", "192.0.2.202")
	r.apply("update volume.db", "replace share.db")
	r.equal("0 192.0.2.202/24", *r.volume("shop-orders").HistorySeconds, r.share("shop-orders").Address)
}

func TestDriftIsUndone(t *testing.T) {
	r := startApplied(t)
	id := r.volume("shop-db").UUID
	r.blockrepl("volume set shop-db iops=500 bandwidth=100MiB")
	r.blockrepl("volume rename shop-db shop-other")
	must(r.admin.PatchShare(t.Context(), "shop-other", client.ShareSettings{Secret: &client.ShareSecret{}}, client.ShareFlags{}))(t)
	must(r.admin.PatchProject(t.Context(), "shop", client.ProjectSpec{Patterns: []string{"shop-*"}}, client.ProjectFlags{}))(t)
	must(r.admin.DeleteSnapshot(t.Context(), "shop-other", "first", client.ChangeFlags{}))(t)
	r.apply("update project.shop", "update volume.db", "update share.db", "create snapshot.first")
	v := r.volume("shop-db")
	r.equal(id+" 2000 0 true", v.UUID, *v.IOPS, *v.BandwidthBytes, r.share("shop-db").Authenticated)

	t.Log("a change between a plan and its apply is noticed afterwards")
	r.edit(`"orders"`, `"carts"`)
	r.tofu("plan -out saved")
	r.blockrepl("volume set shop-db iops=500")
	r.tofu("apply saved")
	r.apply("update volume.db")

	t.Log("a stranger's volume that has taken the name is not adopted")
	must(r.admin.DeleteShare(t.Context(), "files", client.RemoveShareRequest{}))(t)
	must(r.admin.DeleteVolume(t.Context(), "files", client.ChangeFlags{}))(t)
	r.blockrepl("volume create files 8MiB")
	r.fails("apply -auto-approve", "(exists)", "import it")
	r.equal("8388608", *r.volume("files").SizeBytes)
	must(r.admin.DeleteVolume(t.Context(), "files", client.ChangeFlags{}))(t)
	r.apply("create volume.files", "create share.files")

	t.Log("other members are no drift")
	r.blockrepl("volume set files on_degraded=suspend") // the default for two members
	r.blockrepl("volume member remove files b --yes")
	r.apply()
}

func TestDeletedArgumentMeansTheDefault(t *testing.T) {
	r := startRig(t)
	const options = `backup = false
		on_degraded = "continue"
		keep_bytes = 1073741824
		scrub_every_seconds = 0
		follow = "copy"
		heal_after_seconds = 0
		iops = 100
		tags = ["ssd"]
		label = "x"`
	volume := func(name, more string) string {
		return fmt.Sprintf("resource \"blockrepl_volume\" %q {\nname = %[1]q\nsize_bytes = 1048576\n%s\n}\n", name, more)
	}
	r.write("main.tf", volume("changed", options)+volume("plain", "")+volume("placed", `servers = ["a", "b"]`)+volume("single", "copies = 1"))
	r.apply("create volume.changed", "create volume.plain", "create volume.placed", "create volume.single")
	r.edit(options, "")
	r.edit("copies = 1", "")
	r.apply("update volume.changed", "update volume.single")
	r.equal("3", *r.volume("single").Copies)
	got, want := r.volume("changed"), r.volume("plain")
	got.Name, got.UUID, got.Servers = want.Name, want.UUID, want.Servers
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", must(convert[object](got))(t), must(convert[object](want))(t))
	}
}

func TestVolumeComesFromASnapshotAndTakesAnOldName(t *testing.T) {
	r := startRig(t)
	r.blockrepl("volume create golden 2MiB --label template")
	r.blockrepl("snapshot create golden@v1")
	r.write("main.tf", `data "blockrepl_volume" "golden" { name = "golden" }
		resource "blockrepl_volume" "db" {
			name = "db"
			size_bytes = 2 * data.blockrepl_volume.golden.size_bytes
			from_volume_id = data.blockrepl_volume.golden.id
			from_snapshot = "v1"
			iops = 500
		}`)
	for wrong, says := range map[string]string{"0.5 *": "the snapshot has", "1.1 *": "must be a whole number"} {
		r.edit("2 *", wrong)
		r.fails("plan", says)
		r.edit(wrong, "2 *")
	}
	r.edit("iops = 500", "iops = -1")
	r.fails("plan", "iops")
	r.edit("iops = -1", "iops = 500")
	r.apply("create volume.db")
	db := r.volume("db")
	r.equal("4194304 500", *db.SizeBytes, *db.IOPS, *db.Label)

	r.edit(`name = "db"`, `name = "db-old"`)
	r.write("new.tf", "resource \"blockrepl_volume\" \"a\" {\nname = \"db\"\nsize_bytes = 1048576\n}")
	r.apply("update volume.db", "create volume.a")
	r.equal(db.UUID, r.volume("db-old").UUID)
}

func TestLostSnapshotIsReplaced(t *testing.T) {
	m := &managed{kind: &snapshots}
	var described resource.SchemaResponse
	m.Schema(t.Context(), resource.SchemaRequest{}, &described)
	valueOf := func(o object) tfsdk.State {
		state := tfsdk.State{Schema: described.Schema, Raw: tftypes.NewValue(described.Schema.Type().TerraformType(t.Context()), nil)}
		check(t, o.storeIn(&state))
		return state
	}
	config := object{"volume_id": "1", "name": "first"}
	state := valueOf(m.fields.refreshed(config, object{}, object{"lost": true}))
	resp := resource.ModifyPlanResponse{Plan: tfsdk.Plan(state)}
	m.ModifyPlan(t.Context(), resource.ModifyPlanRequest{Config: tfsdk.Config(valueOf(config)), State: state, Plan: resp.Plan}, &resp)
	if len(resp.RequiresReplace) != 1 || resp.Plan.Raw.Equal(state.Raw) || resp.Diagnostics.HasError() {
		t.Errorf("the plan replaces for %v: %v", resp.RequiresReplace, resp.Diagnostics)
	}
}

func TestDeadHostIsPassedOver(t *testing.T) {
	r := startRig(t)
	t.Setenv("HOME", r.dir)
	dead := porttest.Reserve(t)
	c := must(connect(t.Context(), object{"hosts": []any{dead, r.host}, "certificates": "~/certs/admin-eve"}))(t)
	defer c.Close()
	r.equal(r.host, c.Addr())
}

func TestImportReplacesNothing(t *testing.T) {
	r := startApplied(t)
	check(t, os.Remove(r.path("terraform.tfstate")))
	r.fails("import blockrepl_snapshot.first first", "VOLUME/NAME")
	r.fails("import blockrepl_volume.db missing", "non-existent")
	var imports string
	for to, id := range map[string]string{"project.shop": "shop", "volume.db": "shop-db", "volume.files": "files",
		"snapshot.first": "shop-db/first", "share.db": "shop-db", "share.files": "files"} {
		imports += fmt.Sprintf("import {\nto = blockrepl_%s\nid = %q\n}\n", to, id)
	}
	r.write("imports.tf", imports)
	// The updates record the configuration's spellings, and what is never read back.
	r.apply("import project.shop", "update volume.db", "update volume.files", "import snapshot.first", "update share.db", "import share.files")
}

func TestOutageForgetsNothing(t *testing.T) {
	r := startApplied(t)
	was := r.tofu("state list")
	r.kill("b")
	r.tofu("plan -detailed-exitcode")
	r.kill("c")
	r.await("a knows that it is alone", func() bool {
		_, err := r.admin.GetProject(t.Context(), "shop")
		return client.CauseOf(err) == client.CauseUnavailable
	})
	r.fails("plan", "project (unavailable)", "volume (unavailable)")

	// Without a configuration, one failed read does not keep OpenTofu from reading the other resources.
	check(t, os.Rename(r.path("main.tf"), r.path("aside")))
	r.fails("apply -refresh-only -auto-approve", "project (unavailable)", "volume (unavailable)", "snapshot (unavailable)", "share (unavailable)")
	r.kill("a")
	r.fails("apply -refresh-only -auto-approve", "Cannot read")
	r.fails("destroy -refresh=false -auto-approve", "Cannot remove")
	r.equal(strings.TrimSpace(was), r.tofu("state list"))

	check(t, os.Rename(r.path("aside"), r.path("main.tf")))
	r.start("a", "b", "c")
	r.apply()
}

func TestWrongClusterOrCertificateForgetsNothing(t *testing.T) {
	r := startApplied(t)
	was := strings.TrimSpace(r.tofu("state list"))
	other := startRig(t) // has the same name, and the same ids of servers
	must(other.admin.PutProject(t.Context(), "shop", client.ProjectSpec{Patterns: []string{"shop-*"}}, client.ProjectFlags{}))(t)
	must(r.admin.PutProject(t.Context(), "blog", client.ProjectSpec{Patterns: []string{"blog-*"}}, client.ProjectFlags{}))(t)
	r.certify("--for-operator", "bob", "--project", "blog")
	point := func(argument, value string) {
		r.write("where.tf", fmt.Sprintf(`provider "blockrepl" { %s = %q }`, argument, value))
	}

	// Without a configuration, one failed read does not keep OpenTofu from reading the other resources.
	check(t, os.Rename(r.path("main.tf"), r.path("aside")))
	point("admin", string(other.admin.Addr()))
	r.fails("apply -refresh-only -auto-approve", "wrong cluster", "read the project", "read the volume", "read the snapshot", "read the share")
	r.fails("destroy -refresh=false -auto-approve", "wrong cluster")
	point("certificates", "certs/operator-bob")
	r.fails("apply -refresh-only -auto-approve", "wrong certificate")
	r.fails("destroy -refresh=false -auto-approve", "wrong certificate")
	r.equal(was, r.tofu("state list"))

	t.Log("another server of the right cluster is believed")
	check(t, os.Rename(r.path("aside"), r.path("main.tf")))
	point("admin", "unix:"+r.path("b.admin"))
	must(r.admin.DeleteSnapshot(t.Context(), "shop-db", "first", client.ChangeFlags{}))(t)
	r.apply("create snapshot.first")
}

func TestDestroyStopsAtHoldsAndClients(t *testing.T) {
	r := startApplied(t)
	r.edit("held = false", "held = true")
	r.apply("update snapshot.first")
	r.fails("plan -destroy", "(held)")
	must(r.admin.DeleteShare(t.Context(), "shop-db", client.RemoveShareRequest{}))(t)
	must(r.admin.PatchSnapshot(t.Context(), "shop-db", "first", client.SnapshotResource{Held: new(false)}, client.ChangeFlags{}))(t)
	must(r.admin.DeleteSnapshot(t.Context(), "shop-db", "first", client.ChangeFlags{}))(t)

	disk := must(client.Open(t.Context(), "shop-db", client.Addr("unix:"+r.path("a.nbd"))))(t)
	r.fails("destroy -refresh=false -auto-approve", "volume (in_use)")
	check(t, disk.Close())
	r.tofu("destroy -auto-approve")
	_, err := r.admin.GetProject(t.Context(), "shop")
	r.equal("not_found 0", client.CauseOf(err), len(must(r.admin.ClusterStatus(t.Context(), ""))(t).ClusterVolumes))
}

func TestOperatorManagesManyVolumesAtOnce(t *testing.T) {
	r := startRig(t)
	must(r.admin.PutProject(t.Context(), "shop", client.ProjectSpec{Patterns: []string{"shop-*"}, Quota: client.ProjectQuotaSpec{IOPS: new(int64(1000))}}, client.ProjectFlags{}))(t)
	r.certify("--for-operator", "ann", "--project", "shop")
	r.write("main.tf", `provider "blockrepl" { certificates = "certs/operator-ann" }
		resource "blockrepl_volume" "v" {
			count = 10
			name = "shop-${count.index}"
			size_bytes = 1048576
			copies = 1 + count.index % 3
		}
		resource "blockrepl_snapshot" "s" {
			count = 10
			volume_id = blockrepl_volume.v[count.index % 3].id
			name = "s${count.index}"
			keep_seconds = 3600
		}`)
	r.tofu("apply -auto-approve")
	must(r.admin.DeleteVolume(t.Context(), "shop-9", client.ChangeFlags{}))(t)
	if plan := r.tofu("plan"); !strings.Contains(plan, "Warning: The volume was not found") {
		t.Errorf("the plan does not say why it creates a volume:\n%s", plan)
	}
	r.apply("create volume.v[9]")

	t.Log("a volume whose former name has left the project is still found")
	must(r.admin.PatchProject(t.Context(), "shop", client.ProjectSpec{Patterns: []string{"shop-*", "cart"}}, client.ProjectFlags{}))(t)
	r.blockrepl("volume rename shop-0 cart")
	patterns := []string{"cart"}
	for i := 1; i < 10; i++ {
		patterns = append(patterns, fmt.Sprint("shop-", i))
	}
	must(r.admin.PatchProject(t.Context(), "shop", client.ProjectSpec{Patterns: patterns}, client.ProjectFlags{}))(t)
	r.edit(`"shop-${`, `count.index == 0 ? "cart" : "shop-${`)
	r.apply()

	t.Log("that also holds if the state still has the former name")
	must(r.admin.PatchProject(t.Context(), "shop", client.ProjectSpec{Patterns: []string{"shop-*", "cart"}}, client.ProjectFlags{}))(t)
	r.blockrepl("volume rename cart shop-cart")
	must(r.admin.PatchProject(t.Context(), "shop", client.ProjectSpec{Patterns: []string{"shop-*"}}, client.ProjectFlags{}))(t)
	r.tofu("destroy -refresh=false -auto-approve")
	r.equal("0", len(must(r.admin.ClusterStatus(t.Context(), ""))(t).ClusterVolumes))
}

func TestExampleOfTheManualIsValid(t *testing.T) {
	r := startRig(t)
	_, example, _ := strings.Cut(string(must(os.ReadFile("../../docs/platforms/terraform.md"))(t)), "```hcl\n")
	example, _, found := strings.Cut(example, "```")
	if !found {
		t.Fatal("the page has no example")
	}
	r.write("provider.tf", "")
	r.write("main.tf", example)
	r.edit(`host = "10.0.0.1"`, fmt.Sprintf("admin = %q", r.admin.Addr()))
	r.tofu("plan")
}

func TestVolumeHasEveryFieldOfTheAPI(t *testing.T) {
	known := map[string]bool{
		"state": true, // health is no part of a configuration
		// Only the plugins send these, and no answer has them.
		"chosen": true, "clone_of": true, "data_bytes": true, "origin": true, "claim": true,
		// These report on one change.
		"created": true, "resized": true, "set": true, "renamed": true,
	}
	for name := range volumes.fields {
		known[cmp.Or(volumeNames[name], name)] = true
	}
	for f := range reflect.TypeFor[client.VolumeResource]().Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !known[name] {
			t.Errorf("blockrepl_volume lacks %s", name)
		}
	}
}
