package status

import (
	"bytes"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a request for some volumes, or for a page of the list. Does: finds in the directory which volumes that
// means, and which servers have them. Goes to: poll.go and list.go, here and on those servers.

// selection says which volumes a server reports. The zero value selects all.
type selection struct {
	// Keys has names and uuids, sorted. With Only, no other volume is selected.
	Keys []string `json:"keys,omitempty"`
	Only bool     `json:"only,omitempty"`
	// Name selects further volumes, as client.Filter.Name does.
	Name string `json:"name,omitempty"`
	// A page has the uuids above After, up to and including Until. "" is no bound.
	After string `json:"after,omitempty"`
	Until string `json:"until,omitempty"`
}

func (s *selection) isAll() bool { return !s.Only && s.Name == "" && s.After == "" && s.Until == "" }

func (s *selection) hasKey(key string) bool {
	_, found := slices.BinarySearch(s.Keys, key)
	return found
}

// matches reports whether s selects a volume by its name, uuid or label. It ignores the page's bounds.
func (s *selection) matches(name, uuid, label string) bool {
	if s.hasKey(name) || s.hasKey(uuid) {
		return true
	}
	filter := client.Filter{Name: s.Name}
	return !s.Only && (filter.MatchName(name) || label != "" && filter.MatchName(label))
}

func (s *selection) onPage(uuid string) bool {
	return (s.After == "" || uuid > s.After) && (s.Until == "" || uuid <= s.Until)
}

// has reports whether a volume without a label is selected, and is on the page.
func (s *selection) has(name, uuid string) bool { return s.onPage(uuid) && s.matches(name, uuid, "") }

// hasLine reports whether s selects a volume that a server has listed, and whether the volume is on the page. A copy
// that has failed or is blank may not know its uuid, so it goes on the page of the volume that has its name.
func (s *selection) hasLine(t *directory.Metadata, l *client.VolumeLine) bool {
	uuid := l.UUID
	if l.Master == "" {
		_, listed := t.Volume(directory.ParseUUID(uuid))
		if holders := t.Holders(l.Name); !listed && len(holders) > 0 {
			uuid = holders[0].ID.String()
		}
	}
	return s.onPage(uuid) && s.matches(l.Name, uuid, l.Label)
}

// EntriesOf returns the directory's volumes whose name or uuid is key.
func EntriesOf(t *directory.Metadata, key string) []directory.Volume {
	list := t.Holders(key)
	if v, listed := t.Volume(directory.ParseUUID(key)); listed {
		list = append(list, v)
	}
	return list
}

// living returns the selected volumes whose state in the directory is Living.
func (s *selection) living(t *directory.Metadata) (list []directory.Volume) {
	if s.Only {
		for _, key := range s.Keys { // Looking up the uuids is enough, because selectNamed has added the uuid of every named volume to the keys.
			if v, _ := t.Volume(directory.ParseUUID(key)); v.State == directory.Living && key == v.ID.String() {
				list = append(list, v)
			}
		}
		return list
	}
	return t.VolumesWhere(func(v *directory.Volume) bool { return v.State == directory.Living && s.has(v.Name, v.ID.String()) })
}

// selectNamed selects volumes by their names and uuids, and returns their members. Each volume is selected by both,
// because a member may have missed a rename, or may not know the uuid yet. known is false if other servers may have
// one of the volumes: the directory lacks it, or a forced promotion may have split it.
func selectNamed(t *directory.Metadata, keys []string) (s selection, members []record.ServerID, known bool) {
	s = selection{Only: true, Keys: slices.Clone(keys)}
	known = true
	for _, key := range keys {
		entries := EntriesOf(t, key)
		known = known && len(entries) > 0
		for _, v := range entries {
			s.Keys = append(s.Keys, v.ID.String())
			if v.State == directory.Living {
				s.Keys = append(s.Keys, v.Name)
			}
			members = append(members, v.MemberIDs()...)
			known = known && len(v.Forks) == 0
		}
	}
	slices.Sort(s.Keys)
	s.Keys = slices.Compact(s.Keys)
	return s, members, known
}

// PageQuery is a request for a page of the list.
type PageQuery struct {
	name  string
	after record.VolumeID // zero for the first page
	limit int
	scope directory.Scope // only its volumes count, because the uuid that ends a page is sent to the client
	// silent lists the servers that did not answer for an earlier page. They are not asked again, because a server that
	// hangs would delay every page.
	silent []record.ServerID
}

// ParsePage reads the parameters of client.ListQuery. The value of "after" is a comma-separated list: a uuid, and then
// the servers that did not answer for earlier pages.
func ParsePage(parameters url.Values, scope directory.Scope) (q PageQuery, err error) {
	q = PageQuery{name: parameters.Get(client.NameParameter), limit: client.PageMax, scope: scope}
	if err := (client.Filter{Name: q.name}).Check(); err != nil {
		return q, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	if parameters.Has(client.LimitParameter) {
		text := parameters.Get(client.LimitParameter)
		q.limit, err = strconv.Atoi(text)
		if err != nil || q.limit < 1 || q.limit > client.PageMax {
			return q, fmt.Errorf("%w: limit %q: want a number from 1 to %d", server.ErrBadRequest, text, client.PageMax)
		}
	}
	after := parameters.Get(client.AfterParameter)
	if after == "" {
		return q, nil
	}
	parts := strings.Split(after, ",")
	invalid := fmt.Errorf("%w: after %q: want a uuid, or the field next of the previous page", server.ErrBadRequest, after)
	if err := q.after.UnmarshalText([]byte(parts[0])); err != nil {
		return q, invalid
	}
	for _, name := range parts[1:] {
		id, err := record.ParseServerID(name)
		if err != nil {
			return q, invalid
		}
		q.silent = append(q.silent, id)
	}
	return q, nil
}

// nextPage returns the parameter "after" of the page that follows s, or "" if s is the last.
func nextPage(s *selection, silent []record.ServerID) string {
	if s.Until == "" {
		return ""
	}
	return strings.Join(append([]string{s.Until}, roster.Strings(silent)...), ",")
}

// selectPage selects a range of uuids in which the directory has q.limit matching volumes. The last page has no upper
// bound, so the pages also cover the volumes that the directory lacks.
func selectPage(t *directory.Metadata, q *PageQuery) selection {
	s := selection{Name: q.name}
	if !q.after.IsZero() {
		s.After = q.after.String()
	}
	var ids []record.VolumeID
	filter := client.Filter{Name: q.name}
	for e := range t.All() {
		v := e.Volume
		listed := v != nil && (v.State == directory.Living || v.State == directory.Removed)
		if listed && bytes.Compare(v.ID[:], q.after[:]) > 0 && filter.MatchName(v.Name) && q.scope.HasVolume(v.Name, v.ID) {
			ids = append(ids, v.ID)
		}
	}
	slices.SortFunc(ids, func(a, b record.VolumeID) int { return bytes.Compare(a[:], b[:]) })
	if len(ids) > q.limit {
		ids = ids[:q.limit]
		s.Until = ids[q.limit-1].String()
	}
	if q.name != "" { // Select the volumes by uuid too, because a member that has missed a rename would not find a volume by its name.
		for _, id := range ids {
			s.Keys = append(s.Keys, id.String())
		}
	}
	return s
}

// selected returns this server's volumes that s may select. It includes a volume that does not know its uuid yet,
// because only the asking server can tell on which page that volume belongs.
func (d *Reporter) selected(s *selection) (list []*volume.Volume) {
	switch {
	case s.isAll():
		return d.server.Volumes()
	case !s.Only:
		return slices.DeleteFunc(d.server.Volumes(), func(v *volume.Volume) bool {
			now := v.State().Accepted
			uuid := v.ID().String()
			return !s.matches(v.Name(), uuid, now.Settings.Text(roster.KeyLabel)) || !now.IsZero() && !s.onPage(uuid)
		})
	}
	seen := map[*volume.Volume]bool{nil: true}
	add := func(v *volume.Volume) {
		if !seen[v] {
			seen[v] = true
			list = append(list, v)
		}
	}
	for _, key := range s.Keys {
		add(d.server.Volume(key))
		if id := directory.ParseUUID(key); !id.IsZero() {
			add(d.server.VolumeByID(id))
		}
	}
	return list
}

// othersAmong returns the given servers that are peers of this server, each once.
func (d *Reporter) othersAmong(servers []record.ServerID) []record.ServerID {
	return slices.DeleteFunc(slices.Clone(d.server.Others()), func(id record.ServerID) bool { return !slices.Contains(servers, id) })
}
