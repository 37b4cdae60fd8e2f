package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/hashicorp/terraform-plugin-framework/attr"
	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
)

// ValidateConfig refuses a number with a fraction.
func (m *managed) ValidateConfig(_ context.Context, req resource.ValidateConfigRequest, resp *resource.ValidateConfigResponse) {
	for name, value := range objectOf(req.Config.Raw) {
		if n, ok := value.(json.Number); ok {
			if _, err := n.Int64(); err != nil {
				resp.Diagnostics.AddAttributeError(path.Root(name), "Not a whole number",
					fmt.Sprintf("%s is %.20s, but must be a whole number. Use a smaller unit, such as 1536 * pow(2, 20) for 1.5 GiB.", name, n))
			}
		}
	}
}

// ModifyPlan fills in what the configuration leaves out, and sends the planned request as a dry run.
func (m *managed) ModifyPlan(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	state := objectOf(req.State.Raw)
	switch {
	case req.Plan.Raw.IsNull():
		// The plan may first remove what uses the resource, so only a loss is a certain refusal.
		if _, err := m.dryRun(ctx, m.delete, m.change(state, state)); client.LossOf(err) != "" || client.CauseOf(err) == client.CauseHeld {
			resp.Diagnostics.Append(m.failure("remove", err))
		}
	case req.State.Raw.IsNull():
		if m.canCheck(req.Config) {
			resp.Diagnostics.Append(m.check(ctx, "create", m.put, m.creation(objectOf(req.Plan.Raw)))...)
		}
	default:
		m.planUpdate(ctx, req, resp)
		q := m.change(state, objectOf(resp.Plan.Raw))
		if len(q.body) > 0 && len(resp.RequiresReplace) == 0 && m.canCheck(req.Config) && !resp.Diagnostics.HasError() {
			resp.Diagnostics.Append(m.check(ctx, "change", m.patch, q)...)
		}
	}
}

// canCheck reports whether a dry run is possible yet. If it is not, the dry run happens during the apply, where Terraform
// plans each resource again.
func (m *managed) canCheck(config tfsdk.Config) bool {
	return config.Raw.IsFullyKnown() && m.cluster.isConfigured()
}

// planUpdate gives each argument that is left out its default. If it has none, the value stays.
func (m *managed) planUpdate(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	wanted := objectOf(req.State.Raw)
	isLost := wanted["lost"] == true
	maps.Copy(wanted, m.defaults(m.fields, objectOf(req.Config.Raw), lastSeen(ctx, req.Private)))
	if isLost {
		wanted["lost"] = false
		resp.RequiresReplace.Append(path.Root("lost"))
	}
	leftOut := tfsdk.State{Schema: req.State.Schema, Raw: req.State.Raw}
	if err := wanted.storeIn(&leftOut); err != nil {
		resp.Diagnostics.Append(m.failure("plan", err))
	}
	isUnknown := func(argument string) bool {
		var value attr.Value
		resp.Diagnostics.Append(req.Config.GetAttribute(ctx, path.Root(argument), &value)...)
		return value != nil && value.IsUnknown()
	}
	for name, f := range m.fields {
		var value, want attr.Value
		at := path.Root(name)
		resp.Diagnostics.Append(leftOut.GetAttribute(ctx, at, &value)...)
		resp.Diagnostics.Append(req.Config.GetAttribute(ctx, at, &want)...)
		switch {
		case resp.Diagnostics.HasError():
			return
		case slices.ContainsFunc(m.defaultInputs[name], isUnknown):
			// The default stays unknown, because Terraform refuses an apply that differs from a planned value.
		case f.isComputed() && want.IsNull():
			resp.Diagnostics.Append(resp.Plan.SetAttribute(ctx, at, value)...)
		case f.role == identity && !want.Equal(value):
			resp.RequiresReplace.Append(at)
		}
	}
}

func (m *managed) dryRun(ctx context.Context, do call, q request) (object, error) {
	q.flags.DryRun = true
	return m.cluster.ask(ctx, do, q)
}

// check fails the plan if the servers refuse a request, unless another change of the same plan may remove the obstacle.
func (m *managed) check(ctx context.Context, verb string, do call, q request) diag.Diagnostics {
	answer, err := m.dryRun(ctx, do, q)
	list := m.warnings(answer)
	if slices.Contains(m.obstacles, client.CauseOf(err)) {
		list.AddWarning("The apply cannot "+verb+" the "+m.name+", unless this plan removes the obstacle", explain(err))
	} else if err != nil {
		list.Append(m.failure(verb, err))
	}
	return list
}
