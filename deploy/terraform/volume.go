package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/datasource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"
)

// Terraform runs a rename beside the request that takes the old name, because nothing links the two. That request is
// therefore repeated every namePause, for up to nameWait.
const (
	nameWait  = 15 * time.Second
	namePause = 500 * time.Millisecond
)

// awaitingName repeats a request while its name is taken.
func awaitingName(ctx context.Context, q request, do func() (client.VolumeResource, error)) (client.VolumeResource, error) {
	for began := time.Now(); ; {
		v, err := do()
		if client.CauseOf(err) != client.CauseExists || !client.IsRefusal(err) || q.flags.DryRun || time.Since(began) >= nameWait {
			return v, err
		}
		select {
		case <-ctx.Done():
			return v, err
		case <-time.After(namePause):
		}
	}
}

// createVolume creates v, empty or with the content of a snapshot.
func createVolume(ctx context.Context, c *client.Client, q request, v client.VolumeResource) (client.VolumeResource, error) {
	source, snapshot := q.at.text("from_volume_id"), q.at.text("from_snapshot")
	switch {
	case source == "" && snapshot == "":
		return c.PutVolume(ctx, v.Name, v, client.ChangeFlags{IgnoreSpace: q.flags.IgnoreSpace, DryRun: q.flags.DryRun})
	case source == "" || snapshot == "":
		return v, invalid("a volume from a snapshot needs both from_volume_id and from_snapshot")
	case v.Image != nil:
		return v, invalid("a volume from a snapshot cannot have an image")
	}
	// The options are set after the copying. Other refusals are the clone's to make, so that an interrupted one can resume.
	if _, err := c.PutVolume(ctx, v.Name, v, client.ChangeFlags{DryRun: true}); client.CauseOf(err) == client.CauseInvalid {
		return v, err
	}
	clone := client.CloneRequest{At: snapshot, To: v.Name, Servers: v.Servers, Witnesses: v.Witnesses, Async: v.Async,
		Copies: int(*cmp.Or(v.Copies, new(int64))), Options: map[string]string{"shared": "no"}, IgnoreSpace: q.flags.IgnoreSpace, DryRun: true}
	if v.Shared != nil && *v.Shared {
		clone.Options["shared"] = "yes"
	}
	if len(v.Servers) == 0 {
		clone.Tags, clone.Apart = *cmp.Or(v.Tags, new([]string)), *cmp.Or(v.Apart, new(""))
	}
	planned, err := c.ByID(source).Clone(ctx, source, clone, nil)
	if err == nil && planned.Snapshot.SizeBytes > *v.SizeBytes {
		err = invalid("size_bytes is %d, but the snapshot has %d bytes", *v.SizeBytes, planned.Snapshot.SizeBytes)
	}
	if err != nil || q.flags.DryRun {
		return v, err
	}
	clone.DryRun = false
	made, err := c.ByID(source).Clone(ctx, source, clone, nil)
	if err != nil {
		return v, err
	}
	if v, err = shapeClone(ctx, c.ByID(made.UUID), q); err != nil {
		return v, &client.CommandError{Text: "the volume has the snapshot's content, but not its size and options: " + err.Error(), Code: client.CodeIncomplete}
	}
	return v, nil
}

// shapeClone gives a new clone the planned size and options, in place of those of its source.
func shapeClone(ctx context.Context, c *client.Client, q request) (v client.VolumeResource, err error) {
	name := q.at.text("name")
	if v, err = c.GetVolume(ctx, name); err != nil {
		return v, err
	}
	seen, err := convert[object](v)
	if err != nil {
		return v, err
	}
	body := volumeDefaults(volumeFields, q.at, seen)
	delete(body, "group") // a clone has none, and a server of 0.7.0 would refuse the field
	maps.Copy(body, q.body)
	maps.DeleteFunc(body, func(name string, _ any) bool { return volumeFields[name].role == unread })
	want, err := bodyOf[client.VolumeResource](volumeNames, body)
	if err != nil {
		return v, err
	}
	return c.PatchVolume(ctx, name, want, client.ChangeFlags{IgnoreSpace: q.flags.IgnoreSpace, AcceptLoss: true}) // the history has just begun
}

func invalid(format string, args ...any) error {
	return &client.CommandError{Text: fmt.Sprintf(format, args...), Code: client.CodeBadRequest, Cause: client.CauseInvalid}
}

// volumeSource is the data source that reads a volume by its name.
type volumeSource struct{ cluster *cluster }

func (volumeSource) Metadata(_ context.Context, req datasource.MetadataRequest, resp *datasource.MetadataResponse) {
	resp.TypeName = req.ProviderTypeName + "_" + volumes.name
}

func (volumeSource) Schema(_ context.Context, _ datasource.SchemaRequest, resp *datasource.SchemaResponse) {
	computed := map[shape]schema.Attribute{
		text:    schema.StringAttribute{Computed: true},
		number:  schema.NumberAttribute{Computed: true},
		boolean: schema.BoolAttribute{Computed: true},
		set:     schema.SetAttribute{Computed: true, ElementType: types.StringType},
		list:    schema.ListAttribute{Computed: true, ElementType: types.StringType},
	}
	resp.Schema.Attributes = map[string]schema.Attribute{}
	for name, f := range volumeFields {
		if f.role != flag && name != "image" {
			resp.Schema.Attributes[name] = computed[f.shape]
		}
	}
	resp.Schema.Attributes["name"] = schema.StringAttribute{Required: true}
}

func (s volumeSource) Read(ctx context.Context, req datasource.ReadRequest, resp *datasource.ReadResponse) {
	answer, err := s.cluster.ask(ctx, volumes.get, request{at: objectOf(req.Config.Raw)})
	if err == nil {
		attributes := req.Config.Schema.GetAttributes()
		maps.DeleteFunc(answer, func(name string, _ any) bool { return attributes[name] == nil })
		err = answer.storeIn(&resp.State)
	}
	if err != nil {
		resp.Diagnostics.Append(volumes.failure("read", err))
	}
}
