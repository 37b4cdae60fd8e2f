package directory

import (
	"encoding/json"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestStoredTemplateIsPublishedOnlyToItsProjects(t *testing.T) {
	const stored = `{"templates":{"id":"all","version":3,"list":[{"volume":"01000000-0000-0000-0000-000000000000","snapshot":"v12","seq":7,"size":512,"time":"2027-01-01T00:00:00Z","projects":["00000000000000a1"]}]}}`
	var e Entry
	if err := json.Unmarshal([]byte(stored), &e); err != nil || string(Encode(e)) != stored {
		t.Fatalf("read %s, %v", Encode(e), err)
	}
	id := record.VolumeID{1}
	m, _ := new(Metadata).Merge(e, Volume{ID: id, Naming: Naming{Change: 1, Name: "debian", State: Living}}.Entry(),
		ProjectList{Version: Ballot{Number: 1}, Projects: []Project{
			{ID: "00000000000000b1", Name: "blog", Patterns: []string{"b*"}}, {ID: "00000000000000a1", Name: "shop", Patterns: []string{"s*"}}}}.Entry())
	removed, _ := m.Merge(Volume{ID: id, Naming: Naming{Change: 2, Name: "debian", State: Removed}}.Entry())
	for _, c := range []struct {
		in      *Metadata
		project string
		seq     uint64
		want    bool
	}{{m, "shop", 7, true}, {m, "shop", 8, false}, {m, "blog", 7, false}, {removed, "shop", 7, false}} {
		scope := c.in.ScopeOf(access.Identity{Role: access.Operator, Projects: []string{c.project}})
		if got := c.in.IsPublished(scope, id, c.seq); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
