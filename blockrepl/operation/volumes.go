package operation

import (
	"cmp"
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// The changes of the resource /v1/volumes/{name}.
var (
	putVolume    = RefTo[client.VolumeResource, client.VolumeResource]("volume create")
	patchVolume  = RefTo[client.VolumeResource, client.VolumeResource]("volume set")
	deleteVolume = RefTo[None, client.RemoveReport]("volume remove")
)

// Volumes changes volumes by Calls. Its methods are those of client.Client, so that a sequence of them can use either.
type Volumes struct {
	Host *Host
	At   At // without its Volume and its Query
}

func (c Volumes) at(volume string, flags map[Parameter]bool) At {
	c.At.Volume, c.At.Query = volume, Flags(flags)
	return c.At
}

// Create creates a volume.
func (c Volumes) Create(ctx context.Context, volume string, q client.CreateRequest) (client.CreateReport, error) {
	want := client.VolumeResource{SizeBytes: &q.SizeBytes, Chosen: q.Chosen, CloneOf: q.CloneOf, DataBytes: q.DataBytes}
	values := option.Of(&q).Only(option.Except(option.Image))
	if err := values.Check(); err != nil { // Fill would skip an invalid value
		return client.CreateReport{}, badRequest(err)
	}
	option.Fill(&want, values)
	if q.Image != "" {
		want.Image = &q.Image
	}
	v, err := Call(ctx, c.Host, putVolume, c.at(volume, map[Parameter]bool{DryRun: q.DryRun, IgnoreSpace: q.IgnoreSpace, NoMajority: q.NoMajority}), want)
	return *cmp.Or(v.Created, new(client.CreateReport)), err
}

// Set changes a volume's options.
func (c Volumes) Set(ctx context.Context, volume string, q client.SetRequest) (client.SetReport, error) {
	want := client.VolumeResource{Origin: q.Origin, Claim: q.Claim}
	values := option.Of(&q)
	if err := values.Check(); err != nil {
		return client.SetReport{}, badRequest(err)
	}
	option.Fill(&want, values)
	v, err := Call(ctx, c.Host, patchVolume, c.at(volume, map[Parameter]bool{DryRun: q.DryRun, AcceptLoss: q.AcceptLoss}), want)
	return v.Options(), err
}

// Resize enlarges a volume.
func (c Volumes) Resize(ctx context.Context, volume string, q client.ResizeRequest) (client.ResizeReport, error) {
	flags := map[Parameter]bool{DryRun: q.DryRun, IgnoreSpace: q.IgnoreSpace, NoMajority: q.NoMajority}
	v, err := Call(ctx, c.Host, patchVolume, c.at(volume, flags), client.VolumeResource{SizeBytes: &q.SizeBytes})
	return *cmp.Or(v.Resized, new(client.ResizeReport)), err
}

// Rename renames a volume.
func (c Volumes) Rename(ctx context.Context, volume string, q client.RenameRequest) (client.RenameReport, error) {
	v, err := Call(ctx, c.Host, patchVolume, c.at(volume, map[Parameter]bool{DryRun: q.DryRun, NoMajority: q.NoMajority}), client.VolumeResource{Name: q.To})
	return *cmp.Or(v.Renamed, &client.RenameReport{Volume: v.Name, OldNames: []string{}}), err
}

// Remove removes a volume that has no clients, or deletes NAME~UUID for good.
func (c Volumes) Remove(ctx context.Context, volume string, q client.RemoveRequest) (client.RemoveReport, error) {
	flags := map[Parameter]bool{DryRun: q.DryRun, NoMajority: q.NoMajority, AcceptLoss: q.AcceptLoss, ForGood: !client.ValidName(volume)}
	return Call(ctx, c.Host, deleteVolume, c.at(volume, flags), None{})
}

func badRequest(err error) error { return FailureOf(fmt.Errorf("%w: %w", server.ErrBadRequest, err)) }
