package volumeops

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestPlanOfCopiesFollowsTheRulesOfPlacement(t *testing.T) {
	for _, tt := range []struct {
		name              string
		zones             string // of the servers a, b and so on
		copies, witnesses string // the first copy is the master's
		small, writer     string
		apart             string
		to                int
		want              string
	}{
		{name: "a witness gets the copy", zones: "1111", copies: "ab", witnesses: "c", to: 3, want: "c:copy"},
		{name: "a small witness stays", zones: "1111", copies: "ab", witnesses: "c", small: "c", to: 3, want: "d:copy"},
		{name: "a new copy goes to another zone", zones: "1213", copies: "ab", to: 3, want: "d:copy"},
		{name: "two servers have no witness", zones: "11", copies: "a", to: 2, want: "b:copy"},
		{name: "no zone is left", zones: "1212", copies: "ab", apart: placement.Zone, to: 3, want: "refused"},
		{name: "the zones remain", zones: "1123", copies: "abcd", to: 3, want: "b:"},
		{name: "a writer keeps its copy", zones: "1111", copies: "abcd", writer: "d", to: 3, want: "c:"},
		{name: "the master keeps its copy", zones: "1111", copies: "dabc", to: 2, want: "c: b:witness"},
		{name: "one copy has no witness", zones: "111", copies: "ab", witnesses: "c", to: 1, want: "c: b:"},
	} {
		p := copiesPlan{request: placement.Request{Apart: tt.apart}, rng: rand.New(rand.NewPCG(1, 2)),
			hasWriter: func(id record.ServerID) bool { return id.String() == tt.writer }}
		p.roster.Epoch.Server = record.MustServerID(tt.copies[:1])
		for i, zone := range tt.zones {
			id := string(rune('a' + i))
			p.servers = append(p.servers, placement.Server{ID: id, Place: map[string]string{placement.Zone: string(zone)}, NoCopy: id == tt.small,
				Load: placement.Load{Disks: []placement.Disk{{Name: placement.DefaultDisk, TotalBytes: 1 << 40, FreeBytes: 1 << 40}}}})
			if strings.Contains(tt.copies, id) {
				p.roster = p.roster.Appoint(record.MustServerID(id), roster.Copy)
			} else if strings.Contains(tt.witnesses, id) {
				p.roster = p.roster.Appoint(record.MustServerID(id), roster.Witness)
			}
		}
		var got []string
		if err := p.reach(tt.to); err != nil {
			got = append(got, "refused")
		}
		for _, q := range p.steps {
			got = append(got, q.Server+":"+q.Role)
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
