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
	values, err := differences(nil, option.Of(want))
	if err := cmp.Or(checkSameName(name, want.Name), checkNewName(name), err); err != nil {
		return q, err
	}
	if want.SizeBytes == nil {
		return q, invalid("size_bytes is required")
	}
	q.SizeBytes = *want.SizeBytes
	option.Fill(&q, values)
	// A volume that was read has both its servers and the options by which they were chosen.
	if q.Copies > 0 && q.Copies == len(q.Servers) {
		q.Copies = 0
		q.Chosen = true
	}
	return q, nil
}

// patchOf returns the volume have with the fields of want, and the options that change.
func patchOf(have, want *client.VolumeResource) (next client.VolumeResource, changed option.Values, err error) {
	if want.UUID != "" && want.UUID != have.UUID {
		return next, nil, invalid("volume %s has the uuid %s, but the body has %q", have.Name, have.UUID, want.UUID)
	}
	differ := func(have, want []string) bool {
		return want != nil && !slices.Equal(slices.Sorted(slices.Values(have)), slices.Sorted(slices.Values(want)))
	}
	if differ(have.Servers, want.Servers) || differ(have.Witnesses, want.Witnesses) || differ(have.Async, want.Async) {
		return next, nil, invalid(`servers, witnesses and async are changed by "blockrepl %s"`, option.ByMember)
	}
	changed, err = differences(option.Of(have), option.Of(want).Only(option.Except(option.Servers, option.Witnesses, option.Async)))
	if err != nil {
		return next, nil, err
	}
	for _, o := range option.All {
		if err := o.CheckSettable(); err != nil && changed[o.Name] != "" {
			return next, nil, invalid("%w", err)
		}
	}
	next = *have
	next.Name = cmp.Or(want.Name, have.Name)
	next.SizeBytes = cmp.Or(want.SizeBytes, have.SizeBytes)
	option.Fill(&next, changed)
	if next.Name != have.Name {
		err = checkNewName(next.Name)
	}
	return next, changed, err
}
