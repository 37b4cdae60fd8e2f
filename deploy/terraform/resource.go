package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
)

// managed is the resource of one kind.
type managed struct {
	*kind
	cluster *cluster
}

func (m *managed) Metadata(_ context.Context, req resource.MetadataRequest, resp *resource.MetadataResponse) {
	resp.TypeName = req.ProviderTypeName + "_" + m.name
}

func (m *managed) Schema(_ context.Context, _ resource.SchemaRequest, resp *resource.SchemaResponse) {
	resp.Schema.Attributes = map[string]schema.Attribute{}
	for name, f := range m.fields {
		resp.Schema.Attributes[name] = f.attribute()
	}
}

// change returns the request that turns state into plan.
func (m *managed) change(state, plan object) request {
	return request{state, m.fields.changes(state, plan), client.ChangeFlags{AcceptLoss: plan["accept_loss"] == true, IgnoreSpace: plan["ignore_space"] == true}}
}

// creation returns the request that creates plan.
func (m *managed) creation(plan object) request {
	q := m.change(nil, plan)
	q.at = plan
	return q
}

// Create stores nothing after an error. Terraform would mark the resource as tainted, and the next apply would destroy it.
func (m *managed) Create(ctx context.Context, req resource.CreateRequest, resp *resource.CreateResponse) {
	plan := objectOf(req.Plan.Raw)
	from, err := m.cluster.origin(ctx)
	if err != nil {
		resp.Diagnostics.Append(m.failure("create", err))
		return
	}
	answer, err := m.cluster.ask(ctx, m.put, m.creation(plan))
	if err != nil {
		if client.CauseOf(err) == client.CauseExists || !client.IsRefusal(err) {
			err = fmt.Errorf("%w\n\nIf the %s exists and is yours, import it with the id %s", err, m.name, m.importForm())
		}
		resp.Diagnostics.Append(m.failure("create", err))
		return
	}
	resp.Diagnostics.Append(m.warnings(answer)...)
	resp.Diagnostics.Append(m.save(ctx, &resp.State, resp.Private, m.fields.refreshed(plan, answer, answer), answer)...)
	resp.Diagnostics.Append(m.setPrivate(ctx, resp.Private, originKey, from)...)
}

func (m *managed) Read(ctx context.Context, req resource.ReadRequest, resp *resource.ReadResponse) {
	state := objectOf(req.State.Raw)
	answer, from, err := m.cluster.askAbout(ctx, req.Private, m.byUUID, m.get, request{at: state})
	switch {
	case client.CauseOf(err) == client.CauseNotFound:
		resp.Diagnostics.AddWarning("The "+m.name+" was not found", err.Error()+"\n\nAn apply drops it from the state.")
		resp.State.RemoveResource(ctx)
	case err != nil:
		resp.Diagnostics.Append(m.failure("read", err))
	default:
		if answer["lost"] == true {
			resp.Diagnostics.AddWarning("The snapshot "+answer.text("name")+" of "+answer.text("volume")+" is lost",
				"No server has its content. An apply replaces it by a snapshot of the volume's present content.")
		}
		state = m.fields.refreshed(state, lastSeen(ctx, req.Private), answer)
		resp.Diagnostics.Append(m.save(ctx, &resp.State, resp.Private, state, answer)...)
		resp.Diagnostics.Append(m.setPrivate(ctx, resp.Private, originKey, from)...)
	}
}

func (m *managed) Update(ctx context.Context, req resource.UpdateRequest, resp *resource.UpdateResponse) {
	plan, seen := objectOf(req.Plan.Raw), lastSeen(ctx, req.Private)
	q := m.change(objectOf(req.State.Raw), plan)
	if len(q.body) > 0 {
		answer, _, err := m.cluster.askAbout(ctx, req.Private, m.byUUID, m.patch, q)
		if err != nil {
			resp.Diagnostics.Append(m.failure("change", err))
			return
		}
		resp.Diagnostics.Append(m.warnings(answer)...)
		seen = m.fields.seenAfter(seen, q.body, answer)
	}
	resp.Diagnostics.Append(m.save(ctx, &resp.State, resp.Private, plan, seen)...)
}

func (m *managed) Delete(ctx context.Context, req resource.DeleteRequest, resp *resource.DeleteResponse) {
	state := objectOf(req.State.Raw)
	_, _, err := m.cluster.askAbout(ctx, req.Private, m.byUUID, m.delete, m.change(state, state))
	if err != nil && client.CauseOf(err) != client.CauseNotFound {
		resp.Diagnostics.Append(m.failure("remove", err))
	}
}

func (m *managed) ImportState(ctx context.Context, req resource.ImportStateRequest, resp *resource.ImportStateResponse) {
	parts := strings.Split(req.ID, "/")
	if len(parts) != len(m.importID) || slices.Contains(parts, "") {
		resp.Diagnostics.Append(m.failure("import", fmt.Errorf("id %q: want %s", req.ID, m.importForm())))
		return
	}
	for i, name := range m.importID {
		resp.Diagnostics.Append(resp.State.SetAttribute(ctx, path.Root(name), parts[i])...)
	}
}

func (m *managed) importForm() string { return strings.ToUpper(strings.Join(m.importID, "/")) }

func (k *kind) failure(verb string, err error) diag.Diagnostic {
	summary := "Cannot " + verb + " the " + k.name
	if cause := client.CauseOf(err); cause != "" {
		summary += " (" + string(cause) + ")"
	}
	return diag.NewErrorDiagnostic(summary, explain(err))
}

// explain words an error without the advice that only the command line can follow.
func explain(err error) string {
	e, ok := errors.AsType[*client.CommandError](err)
	if !ok || e.FlagAdvice == "" {
		return err.Error()
	}
	text := strings.Replace(err.Error(), "; "+e.FlagAdvice, "", 1)
	switch e.Needs {
	case "--accept-loss":
		text += "\n\nIf nobody needs that, set accept_loss = true. A destroy needs it in the state, so apply it first."
	case "--ignore-space":
		text += "\n\nTo continue all the same, set ignore_space = true."
	}
	return text
}

// warnings returns the warnings in an answer of the servers, which may be nil.
func (m *managed) warnings(answer object) (list diag.Diagnostics) {
	texts := answer.list("warnings")
	for _, report := range []string{"created", "resized", "set"} {
		r, _ := answer[report].(map[string]any)
		for _, key := range []string{"warning", "shortfall", "overpromised"} {
			if text := object(r).text(key); text != "" {
				texts = append(texts, text)
			}
		}
		if loss := object(r).text("loss"); loss != "" {
			texts = append(texts, "this deletes "+loss)
		}
	}
	for _, warning := range texts {
		list.AddWarning("The cluster warns about the "+m.name, fmt.Sprint(warning))
	}
	return list
}

// private is the part of a resource's state that Terraform does not show.
type private interface {
	GetKey(ctx context.Context, key string) ([]byte, diag.Diagnostics)
	SetKey(ctx context.Context, key string, value []byte) diag.Diagnostics
}

// seenKey is the private key of the servers' last answer; see fields.refreshed.
const seenKey = "seen"

// lastSeen returns nil if no readable answer is stored. A refresh then takes every value from the cluster.
func lastSeen(ctx context.Context, p private) object {
	stored, _ := p.GetKey(ctx, seenKey)
	seen, _ := convert[object](json.RawMessage(stored))
	return seen
}

func (m *managed) save(ctx context.Context, to *tfsdk.State, p private, state, seen object) diag.Diagnostics {
	err := state.storeIn(to)
	if err != nil {
		return diag.Diagnostics{m.failure("record", err)}
	}
	return m.setPrivate(ctx, p, seenKey, seen)
}

func (m *managed) setPrivate(ctx context.Context, p private, key string, value any) diag.Diagnostics {
	stored, err := json.Marshal(value)
	if err != nil {
		return diag.Diagnostics{m.failure("record", err)}
	}
	return p.SetKey(ctx, key, stored)
}
