package lvm

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
)

// withTags lets a Store change the tags and names of the host's volumes.
func (h *host) withTags(s *Store) *Store {
	s.run = func(args ...string) ([]byte, error) {
		if args[0] == "lvrename" {
			v := h.volumes[args[2]]
			delete(h.volumes, v.Name)
			v.Name, h.volumes[args[3]] = args[3], v
			return nil, nil
		}
		for i, arg := range args {
			v := h.volumes[strings.TrimPrefix(args[len(args)-1], "vg0/")]
			switch {
			case args[0] != "lvchange":
			case arg == "--addtag" && len(args[i+1]) <= 1024:
				v.Tags = args[i+1] + "," + v.Tags
			case arg == "--deltag":
				v.Tags = strings.Replace(v.Tags, args[i+1]+",", "", 1)
			}
		}
		return h.run(args...)
	}
	return s
}

func TestNoteOutlivesTheServer(t *testing.T) {
	h := newHost(t)
	s := h.withTags(h.start(thinPool))
	lv := Name{"vg0", h.open(s, h.options()).Name}
	long := bytes.Repeat([]byte("a note, with commas: "), 100)
	for _, note := range [][]byte{[]byte("short"), long, append(slices.Clone(long), '!'), nil} {
		if err := s.SetNote(lv, note); err != nil {
			t.Fatal(err)
		}
		for _, reader := range []*Store{s, h.start(thinPool)} {
			if got, err := reader.Note(lv); !bytes.Equal(got, note) || errors.Is(err, fs.ErrNotExist) != (note == nil) {
				t.Errorf("got %.20q of %d bytes, %v; want %d", got, len(got), err, len(note))
			}
		}
	}
	wantError(t, New(thinPool, h.dir, "my lab", "b").with(s).SetNote(lv, long), "leaves it alone")
}

func (s *Store) with(like *Store) *Store {
	s.run = like.run
	return s
}

func TestPoolListsOwnImagesAndNamesThoseOfAnotherServer(t *testing.T) {
	h := newHost(t)
	s := h.withTags(h.start(thinPool))
	lv := Name{"vg0", h.open(s, h.options()).Name}
	h.volumes["home"] = &volume{Name: "home", Type: "thin", Pool: "thin"}
	for _, disk := range []string{"0123456789ab", "ba9876543210", ""} {
		lv, _ = s.Assign(lv, disk)
		if list, hint, err := s.Images(); err != nil || hint != "" || !slices.Equal(list, []Image{{lv, 1 << 20}}) || lv.Disk() != disk {
			t.Errorf("for disk %q: %v, %q, %v", disk, list, hint, err)
		}
	}
	list, hint, _ := New(thinPool, h.dir, "my lab", "b").with(s).Images()
	if len(list) > 0 || !strings.Contains(hint, "lvchange --addtag blockrepl:my.lab:b --deltag blockrepl:my.lab:a @blockrepl:my.lab:a") {
		t.Errorf("server b has %v, and is told %q", list, hint)
	}
}
