package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The driver stores two values in each volume. The label names the volume's Kubernetes claim. The origin is a hash of
// the request that created the volume, by which a repeated request is recognized. The hash is needed because the
// servers know neither the volume's encryption nor its source snapshot, and its options may have changed since.

const (
	// The sidecars add these parameters when they run with --extra-create-metadata or --extra-modify-metadata.
	claimNamespaceKey = kubernetesPrefix + "pvc/namespace"
	claimNameKey      = kubernetesPrefix + "pvc/name"
	// labelKey is the key under which a volume's CSI context holds its label, the name of its Kubernetes claim.
	labelKey      = "label"
	claimLabelMax = 128 // the longest label of a volume, in bytes; see client.VolumeStatus
)

// claimLabel returns NAMESPACE/NAME, or "" if the parameters name no claim. A long name ends in a hash.
func claimLabel(parameters map[string]string) string {
	namespace := parameters[claimNamespaceKey]
	name := parameters[claimNameKey]
	text := namespace + "/" + name
	switch {
	case namespace == "" || name == "":
		return ""
	case len(text) > claimLabelMax:
		return strings.ToValidUTF8(text[:claimLabelMax-1-membersLength], "") + "_" + digest(text, membersLength)
	}
	return text
}

// originOf returns the hash of a CreateVolume request's parameters and source. It omits the parameters that are unset
// or off, so the hash stays the same when a later driver adds a parameter.
func originOf(p parameters, source *csi.VolumeContentSource) string {
	p.settings.HealAfterSeconds = cmp.Or(p.settings.HealAfterSeconds, new(int64(healAfterDefault.Seconds())))
	p.settings.Tags = new(slices.Sorted(slices.Values(p.tags())))
	all := map[string]any{"copies": float64(p.copies), "encrypted": p.encrypted,
		"source": source.GetVolume().GetVolumeId() + source.GetSnapshot().GetSnapshotId()}
	for _, name := range []string{option.Servers, option.Witnesses, option.Async} {
		all[name] = p.options[name]
	}
	text, _ := json.Marshal(p.settings) // neither step can fail with these types
	_ = json.Unmarshal(text, &all)
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == nil || value == "" || value == false || value == 0.0 })
	text, _ = json.Marshal(all)
	return digest(string(text), digestLength)
}

// checkExisting returns AlreadyExists if v was created for another request, according to the request's hash that the
// volume stores as its origin. A volume without an origin, as after an interruption or from an earlier driver, is
// compared by its options.
func (c *creation) checkExisting(v *client.ClusterVolume) error {
	if v.Detail == nil {
		return status.Errorf(codes.Unavailable, "volume %s exists, but its master does not answer", v.Name)
	}
	differs := v.Detail.Origin != c.origin
	if v.Detail.Origin == "" {
		differs = c.contradicts(v.Detail)
	}
	if differs {
		return status.Errorf(codes.AlreadyExists, "volume %s exists with other parameters or from another source", v.Name)
	}
	return nil
}

// contradicts reports whether the existing volume v has an option that differs from the parameters p. An option that
// creation.finish has yet to set does not count.
func (p *parameters) contradicts(v *client.VolumeStatus) bool {
	copies := 0
	for _, m := range v.Roster {
		if m.Role == client.RoleCopy {
			copies++
		}
	}
	placement := cmp.Or(v.Placement, &client.Placement{})
	settings := cmp.Or(v.Settings, &client.Settings{})
	sorted := func(tags []string) []string { return slices.Compact(slices.Sorted(slices.Values(tags))) }
	return p.copies != 0 && p.copies != copies && v.Move == nil ||
		len(placement.Tags) > 0 && !slices.Equal(sorted(placement.Tags), sorted(p.tags())) ||
		placement.Apart != "" && placement.Apart != p.apart() ||
		settings.Snapshots != "" && settings.Snapshots != *cmp.Or(p.settings.Snapshots, new(string))
}

// note stores a label and an origin (the hash of the creating request) in a volume, unless they are "". The volume
// works without them, so a failure is only logged.
func (c cluster) note(ctx context.Context, log *slog.Logger, v *client.ClusterVolume, label, origin string) {
	var q client.SetRequest
	if label != "" && label != v.Label {
		q.Label = &label
	}
	if origin != "" && (v.Detail == nil || v.Detail.Origin == "") {
		q.Origin = &origin
	}
	if q == (client.SetRequest{}) {
		return
	}
	if err := c.setWithRetry(ctx, v.UUID, v.Name, q); err != nil {
		log.Warn("label not stored", "volume", v.Name, "label", label, "err", err)
	}
}

// setWithRetry changes a volume's settings, and retries for up to noteWait while the servers refuse the change. id may be
// "".
func (c cluster) setWithRetry(ctx context.Context, id, name string, q client.SetRequest) error {
	ctx, cancel := context.WithTimeout(ctx, noteWait)
	defer cancel()
	for {
		_, err := c.admin.ByID(id).Set(ctx, name, q)
		// A refusal may pass, because the volume's membership may be changing.
		if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != client.CodeRefused || !clock.Sleep(ctx, notePause) {
			return err
		}
	}
}
