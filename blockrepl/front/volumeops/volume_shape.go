package volumeops

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: volume_resource.go. Does: converts between a client.VolumeResource and the operations' requests, by the
// table of options, without I/O. Goes to: volume_resource.go.

// resourceOf returns the volume that its master's status describes.
func resourceOf(st *client.VolumeStatus) client.VolumeResource {
	members := func(role string) []string {
		ids := []string{}
		for _, m := range st.Roster {
			if m.Role == role {
				ids = append(ids, m.Server)
			}
		}
		if m := st.Move; m != nil && m.From != m.To && slices.Contains(ids, m.From) { // the target counts once the source has left
			ids = slices.DeleteFunc(ids, func(id string) bool { return id == m.To })
		}
		return ids
	}
	v := client.VolumeResource{Name: st.Name, UUID: st.UUID, State: st.State, SizeBytes: new(st.SizeBytes),
		Servers: members(client.RoleCopy), Witnesses: members(client.RoleWitness), Async: members(client.RoleAsync)}
	v.Copies = new(int64(len(v.Servers)))
	option.Fill(&v, option.OfStatus(st))
	return v
}

// isCurrent reports whether a status, from the server with that id, has every change of the volume. Another master may
// have replaced one that is cut off.
func isCurrent(st *client.VolumeStatus, id string) bool {
	cutOff := st.State == client.StateSuspended && 2*st.Votes.Answer <= st.Votes.Of
	return st.Master == id && !cutOff && st.State != client.StateFailed && st.State != client.StateSplitBrain
}

// differences returns the options in want that differ from have. They pass the same checks as typed ones.
func differences(have, want option.Values) (option.Values, error) {
	var in option.Input
	for _, o := range option.All {
		text, given := want[o.Name]
		if old, known := have[o.Name]; !given || known && text == old {
			continue
		}
		if err := in.Add(o.Name, text); err != nil {
			return nil, invalid("%w", err)
		}
	}
	return in.Values.Only(func(o *option.Option) bool { return in.Values[o.Name] != have[o.Name] }), nil
}

// creationOf returns the request that creates want under that name.
func creationOf(name string, want *client.VolumeResource) (q client.CreateRequest, err error) {
	if err := checkSameName(name, want.Name); err != nil {
		return q, err
	}
	values := option.Of(want).Only(option.Except(option.Image)) // the creation checks the image
	if err := values.Check(); err != nil {
		return q, invalid("%w", err)
	}
	if want.SizeBytes == nil {
		return q, invalid("size_bytes is required")
	}
	if want.Origin != nil || want.Claim != nil {
		return q, invalid("origin and claim are only for a PATCH")
	}
	q = client.CreateRequest{SizeBytes: *want.SizeBytes, Image: *cmp.Or(want.Image, new("")), Chosen: want.Chosen, CloneOf: want.CloneOf, DataBytes: want.DataBytes}
	option.Fill(&q, values)
	// A volume that was read has both its servers and the options by which they were chosen.
	if q.Copies > 0 && q.Copies == len(q.Servers) {
		q.Copies = 0
		q.Chosen = true
	}
	return q, nil
}

// The kinds of changes that a PATCH makes.
const (
	editSize    = "size"
	editOptions = "options"
	editCopies  = "number of copies"
	editName    = "name"
)

// onlyEdit returns the kind of change for which the body of a PATCH asks, or "" if it has any other field too.
func onlyEdit(want *client.VolumeResource) string {
	options := option.Of(want)
	if want.UUID != "" || want.Servers != nil || want.Witnesses != nil || want.Async != nil || len(options.Only(option.Settable)) < len(options) {
		return ""
	}
	size, name, other := want.SizeBytes != nil, want.Name != "", len(options) > 0 || want.Origin != nil || want.Claim != nil
	switch {
	case size && !name && !other:
		return editSize
	case name && !size && !other:
		return editName
	case other && !size && !name:
		return editOptions
	}
	return ""
}

// changesOf checks the body of a PATCH against the volume have, and returns the options that change.
func changesOf(have, want *client.VolumeResource) (changed option.Values, err error) {
	if want.UUID != "" && want.UUID != have.UUID {
		return nil, invalid("volume %s has the uuid %s, but the body has %q", have.Name, have.UUID, want.UUID)
	}
	if want.Chosen || want.CloneOf != "" || want.DataBytes != 0 {
		return nil, invalid("chosen, clone_of and data_bytes are only for a PUT")
	}
	differ := func(have, want []string) bool {
		return want != nil && !slices.Equal(slices.Sorted(slices.Values(have)), slices.Sorted(slices.Values(want)))
	}
	if differ(have.Servers, want.Servers) || differ(have.Witnesses, want.Witnesses) || differ(have.Async, want.Async) {
		return nil, invalid(`servers, witnesses and async are changed by "blockrepl %s"`, option.ByMember)
	}
	changed, err = differences(option.Of(have), option.Of(want).Only(option.Except(option.Servers, option.Witnesses, option.Async)))
	if err != nil {
		return nil, err
	}
	for _, o := range option.All {
		if err := o.CheckSettable(); err != nil && changed[o.Name] != "" && o.Name != option.Copies {
			return nil, invalid("%w", err)
		}
	}
	for _, name := range []string{option.Tags, option.Apart, option.OnDegraded} {
		if changed[option.Copies] != "" && changed[name] != "" {
			return nil, invalid("%s limits the choice of servers, so change it and copies one after the other", name)
		}
	}
	return changed, err
}
