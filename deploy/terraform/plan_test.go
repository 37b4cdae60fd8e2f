package main

import (
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/hashicorp/terraform-plugin-framework/providerserver"
	"github.com/hashicorp/terraform-plugin-go/tfprotov6"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
)

// A clone of a snapshot that the same plan takes made every plan fail.
func TestPlanMayNeedWhatItCreates(t *testing.T) {
	r := startRig(t)
	r.blockrepl("volume create db 1MiB")
	r.write("main.tf", fmt.Sprintf(`resource "blockrepl_snapshot" "daily" {
			volume_id = %q
			name = "monday"
		}
		resource "blockrepl_volume" "test" {
			name = "test"
			size_bytes = 1048576
			from_volume_id = blockrepl_snapshot.daily.volume_id
			from_snapshot = blockrepl_snapshot.daily.name
			lifecycle { replace_triggered_by = [blockrepl_snapshot.daily] }
		}`, r.volume("db").UUID))
	r.apply("create snapshot.daily", "create volume.test")
	r.edit("monday", "tuesday")
	r.apply("replace snapshot.daily", "replace volume.test")

	t.Log("a snapshot that nothing takes is a warning of the plan, and an error of the apply")
	r.write("typo.tf", `resource "blockrepl_volume" "typo" {
			name = "typo"
			size_bytes = 1048576
			from_volume_id = blockrepl_snapshot.daily.volume_id
			from_snapshot = "tusday"
		}`)
	r.fails("apply -auto-approve", "Warning: The apply cannot create the volume", "Error: Cannot create the volume (not_found)", "tusday")
	_, err := r.admin.GetVolume(t.Context(), "typo")
	r.equal("not_found", client.CauseOf(err))
}

func TestPlanMayNeedThePatternThatItAdds(t *testing.T) {
	r := startApplied(t)
	r.certify("--for-operator", "ann", "--project", "shop")

	t.Log("a volume with a share takes a name that is new in its project")
	r.edit(`"cart-*"`, `"till-*"`)
	r.edit(`"shop-db"`, `"till-db"`)
	r.apply("update project.shop", "update volume.db")

	t.Log("so does a new volume of the project's operator")
	r.edit(`"till-*"`, `"till-*", "desk-*"`)
	r.write("team.tf", `provider "blockrepl" {
			alias = "ann"
			certificates = "certs/operator-ann"
		}
		resource "blockrepl_volume" "desk" {
			provider = blockrepl.ann
			name = "desk-1"
			size_bytes = 1048576
			depends_on = [blockrepl_project.shop]
		}`)
	r.apply("update project.shop", "create volume.desk")
}

// Unknown servers changed the defaults between a plan and its apply, which OpenTofu called a bug in the provider.
func TestUnknownValuesApply(t *testing.T) {
	r := startRig(t)
	config := `resource "terraform_data" "late" {
			input = { round = 1, yes = true }
		}
		resource "blockrepl_volume" "placed" {
			name = "placed"
			size_bytes = 1048576 * terraform_data.late.output.round
			servers = terraform_data.late.output.yes ? ["a", "b", "c"] : null
			iops = terraform_data.late.output.round == 1 ? 100 : null
		}
		`
	// Every argument but the identities becomes unknown. An unknown identity replaces its resource.
	for line := range strings.Lines(string(must(os.ReadFile("testdata/main.tf"))(t))) {
		name, value, isArgument := strings.Cut(strings.TrimSpace(line), " = ")
		if isArgument && name != "depends_on" && name != "volume_id" && value != `"shop"` {
			line = fmt.Sprintf("%s = terraform_data.late.output.yes ? %s : null\n", name, value)
		}
		config += line
	}
	r.write("main.tf", config)
	r.apply("create terraform_data.late", "create volume.placed", "create project.shop", "create volume.db", "create volume.files",
		"create snapshot.first", "create share.db", "create share.files")
	r.edit("round = 1", "round = 2")
	r.apply("update terraform_data.late", "update volume.placed", "update project.shop", "update volume.db", "update volume.files",
		"replace snapshot.first", "replace share.db", "replace share.files")
	v := r.volume("placed")
	r.equal("2097152 0 off 0", *v.SizeBytes, *v.IOPS, *v.Follow, *v.HealAfterSeconds)
}

// Terraform plans again during the apply, when all arguments are known, and demands that no known value has changed.
func TestPlannedValuesHoldWhateverAnUnknownBecomes(t *testing.T) {
	server := providerserver.NewProtocol6(new(cluster))()
	schemas := must(server.GetProviderSchema(t.Context(), &tfprotov6.GetProviderSchemaRequest{}))(t).ResourceSchemas
	for _, k := range []*kind{&volumes, &snapshots, &projects, &shares} {
		p := planner{k, server, schemas["blockrepl_"+k.name].ValueType().(tftypes.Object)}
		for name, f := range k.fields {
			if f.role == readOnly {
				continue
			}
			t.Run(k.name+"."+name, func(t *testing.T) {
				of := p.object.AttributeTypes[name]
				first := p.plan(t, name, tftypes.NewValue(of, tftypes.UnknownValue))
				for _, value := range []tftypes.Value{tftypes.NewValue(of, nil), sample(of)} {
					for other, final := range p.plan(t, name, value) {
						if first[other].IsKnown() && !first[other].Equal(final) {
							t.Errorf("%s is planned as %v, but is %v once %s is %v", other, first[other], final, name, value)
						}
					}
				}
			})
		}
	}
}

// planner plans changes of one kind, without a cluster.
type planner struct {
	*kind
	server tfprotov6.ProviderServer
	object tftypes.Object
}

// plan returns the planned attributes of a resource that had only its required arguments, and gets the given one.
func (p planner) plan(t *testing.T, argument string, value tftypes.Value) (planned map[string]tftypes.Value) {
	config, state := map[string]tftypes.Value{}, map[string]tftypes.Value{}
	for name, f := range p.fields {
		of := p.object.AttributeTypes[name]
		config[name] = tftypes.NewValue(of, nil)
		if f.role == required || f.role == identity {
			config[name] = sample(of)
		}
		state[name] = config[name]
		if f.isComputed() {
			state[name] = sample(of)
		}
	}
	config[argument] = value
	proposed := maps.Clone(state)
	if !value.IsNull() {
		proposed[argument] = value
	}
	encode := func(attributes map[string]tftypes.Value) *tfprotov6.DynamicValue {
		return new(must(tfprotov6.NewDynamicValue(p.object, tftypes.NewValue(p.object, attributes)))(t))
	}
	resp := must(p.server.PlanResourceChange(t.Context(), &tfprotov6.PlanResourceChangeRequest{
		TypeName: "blockrepl_" + p.name, Config: encode(config), PriorState: encode(state), ProposedNewState: encode(proposed)}))(t)
	for _, d := range resp.Diagnostics {
		t.Fatalf("plan with %v: %s: %s", value, d.Summary, d.Detail)
	}
	check(t, must(resp.PlannedState.Unmarshal(p.object))(t).As(&planned))
	return planned
}

// sample returns a known value of an attribute's type.
func sample(of tftypes.Type) tftypes.Value {
	switch {
	case of.Is(tftypes.String):
		return tftypes.NewValue(of, "a")
	case of.Is(tftypes.Number):
		return tftypes.NewValue(of, 1)
	case of.Is(tftypes.Bool):
		return tftypes.NewValue(of, false)
	case of.Is(tftypes.Map{}):
		return tftypes.NewValue(of, map[string]tftypes.Value{"user": sample(tftypes.String)})
	}
	return tftypes.NewValue(of, []tftypes.Value{sample(tftypes.String)})
}
