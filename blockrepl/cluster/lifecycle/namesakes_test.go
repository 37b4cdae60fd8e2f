package lifecycle

import (
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestLastRemovalIsFoundWithoutComparingClocks(t *testing.T) {
	for _, c := range []struct {
		name       string
		x, y       uint64 // the numbers of the removals; x was on server a, and y on b
		kept, want string
	}{
		{"numbers decide", 1, 2, "a:x b:y", "y"},
		{"also against a server's clock", 1, 2, "a:yx b:y", "y"},
		{"the last one's server is away", 1, 2, "a:x", "y"},
		{"the last one's server has lost it", 1, 2, "a:x b:", "x"},
		{"one server has seen both removals of 0.3.0", 0, 0, "a:xy b:y", "y"},
		{"no server has", 0, 0, "a:x b:y", "xy"},
		{"only one has a number", 1, 0, "a:x b:y", "xy"},
		{"the servers disagree", 0, 0, "a:xy b:yx", "xy"},
	} {
		removed := func(id byte, at string, number uint64) directory.Entry {
			return directory.Volume{ID: record.VolumeID{id}, Naming: directory.Naming{Name: "v", State: directory.Removed}, Removal: number,
				Seats: directory.Seats{Members: []directory.Seat{{ID: record.MustServerID(at)}}}}.Entry()
		}
		metadata, _ := new(directory.Metadata).Merge(removed('x', "a", c.x), removed('y', "b", c.y))
		kept := map[record.ServerID][]record.VolumeID{}
		for field := range strings.FieldsSeq(c.kept) {
			var list []record.VolumeID
			for _, id := range []byte(field[2:]) {
				list = append(list, record.VolumeID{id})
			}
			kept[record.MustServerID(field[:1])] = list
		}
		var got []byte
		for _, id := range lastOf(metadata, "v", kept) {
			got = append(got, id[0])
		}
		if slices.Sort(got); string(got) != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}
