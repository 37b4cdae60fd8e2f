package directory

import (
	"cmp"
	"errors"
	"slices"
)

// Follow is the operator's order to keep standbys of the volumes in an archive. Servers of 0.3.0 cannot read it.
type Follow struct {
	ID      string `json:"id"` // derived from the archive's place; a word without commas
	Version uint64 `json:"version"`
	URL     string `json:"url"`
	KeyFile string `json:"key_file,omitempty"` // on every server; "": that of the server's own archive
	// Patterns select the volumes that get a standby; nil selects all.
	Patterns []string `json:"patterns,omitempty"`
	Copies   int      `json:"copies,omitempty"` // 0: as many as the source has
	// Stopped ends the order. Its standbys stay as they are, and an activation still reads the archive.
	Stopped bool `json:"stopped,omitempty"`
}

// FollowKey returns the key of the order with that id.
func FollowKey(id string) Key { return Key("follow " + id) }

// Entry wraps f.
func (f Follow) Entry() Entry { return Entry{Follow: &f} }

func (f *Follow) compare(o *Follow) int {
	return cmp.Or(cmp.Compare(f.Version, o.Version), compareEncoded(f, o))
}

func (f *Follow) check() error {
	if f.ID == "" || f.URL == "" {
		return errors.New("it lacks its id or URL")
	}
	return nil
}

// Follow returns the order with that id.
func (t *Table) Follow(id string) (Follow, bool) {
	if e, ok := t.Get(FollowKey(id)); ok {
		return *e.Follow, true
	}
	return Follow{}, false
}

// Follows returns the orders by id, stopped ones included.
func (t *Table) Follows() (list []Follow) {
	for _, id := range t.follows {
		f, _ := t.Follow(id)
		list = append(list, f)
	}
	return list
}

func (t *Table) addFollow(id string) {
	t.follows = slices.Sorted(slices.Values(append(slices.Clone(t.follows), id)))
}
