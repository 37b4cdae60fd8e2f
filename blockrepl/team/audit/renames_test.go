package audit

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestTrailOfAVolumeFollowsItsRenames(t *testing.T) {
	inLab(t, "a", func(l *lab) {
		const shop = "00000000000000a1"
		metadata, _ := new(directory.Metadata).Merge(directory.ProjectList{Version: directory.Ballot{Number: 1},
			Projects: []directory.Project{{ID: shop, Name: "shop", Patterns: access.Patterns{"shop-*"}}}}.Entry())
		l.at("a").o.Metadata = func() *directory.Metadata { return metadata }
		note := func(command, name string, id record.VolumeID) {
			time.Sleep(time.Second)
			e := entry(command, client.OutcomeDone)
			e.Volumes = []client.AuditVolume{VolumeOf(metadata, name, id)}
			l.at("a").Record(e)
		}
		// live has a job make a volume, and records one command under each of its names.
		live := func(id record.VolumeID, label string, names ...string) {
			note(label+"-job", names[0], record.VolumeID{})
			v := directory.Volume{ID: id}
			for i, name := range names {
				v.Naming = directory.Naming{Change: uint64(i), Name: name, State: directory.Living}
				v.Record(time.Now())
				metadata, _ = metadata.Merge(v.Entry())
				note(label+":"+name, name, id)
			}
		}
		live(record.VolumeID{1}, "x", "shop-a", "shop-b", "shop-c")
		live(record.VolumeID{2}, "y", "shop-a", "shop-d")
		live(record.VolumeID{3}, "in", "secret", "shop-e")
		live(record.VolumeID{4}, "out", "shop-f", "hidden")
		const x, y = "x-job x:shop-a x:shop-b x:shop-c", "y-job y:shop-a y:shop-d"
		team := Scope{Limited: true, Projects: []string{shop}}
		for _, tt := range []struct {
			reader      Scope
			asked, want string
		}{
			{team, "shop-c", x}, {team, "shop-b", x}, {team, record.VolumeID{1}.String(), x},
			{team, "shop-d", y}, {team, "shop-a", x + " " + y},
			{Scope{}, "secret", "in-job in:secret in:shop-e"},
			{team, "shop-e", "in:shop-e"}, {team, "secret", ""}, {team, "hidden", ""},
		} {
			page, err := l.at("a").Read(l.t.Context(), client.AuditQuery{Volume: tt.asked}, tt.reader)
			var got []string
			for _, e := range page.Entries {
				got = append(got, e.Command)
			}
			if err != nil || strings.Join(got, " ") != tt.want {
				l.t.Errorf("%s: got %q, %v; want %q", tt.asked, got, err, tt.want)
			}
		}
	})
}
