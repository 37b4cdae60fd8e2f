package directory

import (
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	shop = Project{ID: "00000000000000a1", Name: "shop", Patterns: []string{"shop-*", "cart"}, Quota: client.ProjectQuota{SizeBytes: 10, Volumes: 3}}
	data = Project{ID: "00000000000000b2", Name: "data", Patterns: []string{"d*"}}
)

func withProjects(volumes ...Volume) *Metadata {
	t, _ := new(Metadata).Merge(ProjectList{Version: Ballot{Number: 1}, Projects: []Project{data, shop}}.Entry())
	for _, v := range volumes {
		t, _ = t.Merge(v.Entry())
	}
	return t
}

func sized(id byte, name string, state VolumeState, size int64) Volume {
	return Volume{ID: record.VolumeID{1, id}, Naming: Naming{Name: name, State: state}, Size: size}
}

func TestVolumeBelongsByItsNameAndARemovedOneByItsRecord(t *testing.T) {
	taken := sized(2, "shop-b", Removed, 1)
	taken.Project = data.ID
	metadata := withProjects(sized(1, "shop-a", Living, 1), taken, sized(3, "shop-c", Gone, 1))
	for name, want := range map[string]string{"cart": "shop", "cart.partial": "shop", "carts": "", "drill": "data", client.DrillName(taken.ID.String()): ""} {
		if got, _ := metadata.ProjectOfName(name); got.Name != want {
			t.Errorf("the name %s is in project %q, want %q", name, got.Name, want)
		}
	}
	for id, want := range map[byte]string{1: "shop", 2: "data", 3: "", 4: "shop"} { // only the archive knows volume 4
		if got, _ := metadata.ProjectOfBackup(record.VolumeID{1, id}, shop.ID); got.Name != want {
			t.Errorf("the backup of volume %d is in project %q, want %q", id, got.Name, want)
		}
	}
	dropped := taken
	dropped.Project = "" // as a server of 0.4.0 sends the entry back
	if _, changed := metadata.Merge(dropped.Entry()); len(changed) > 0 {
		t.Errorf("a server of 0.4.0 has changed the entry to %+v", changed[0].Volume)
	}
}

func TestMergeKeepsOneWholeListOfProjectsAndTheHighestPromise(t *testing.T) {
	older := ProjectList{Promised: Ballot{Number: 5}, Version: Ballot{Number: 2, Token: 1}, Projects: []Project{data, shop}}.Entry()
	newer := ProjectList{Promised: Ballot{Number: 2, Token: 2}, Version: Ballot{Number: 2, Token: 2}}.Entry()
	want := ProjectList{Promised: Ballot{Number: 5}, Version: Ballot{Number: 2, Token: 2}}.Entry()
	for _, got := range []Entry{older.Merge(newer), newer.Merge(older)} {
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", As[ProjectList](got), As[ProjectList](want))
		}
	}
}
