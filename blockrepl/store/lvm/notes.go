package lvm

import (
	"encoding/base64"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
)

// Comes from: package disks, which stores a description (a note) of each image on the image's disk. Does: keeps that
// note in the tags of a logical volume, and lists the pool's images. Goes to: command.go.

const (
	// notePrefix begins the tags "blockrepl-note:N:BASE64", which hold the parts of a note in the order of N.
	notePrefix = "blockrepl-note:"
	// notePart bounds the part of a note that one tag holds, in characters. LVM allows 1024 in a tag.
	notePart = 900
)

func (v *volume) tags(prefix string) (own, others []string) {
	for _, tag := range slices.Sorted(strings.SplitSeq(v.Tags, ",")) {
		if strings.HasPrefix(tag, prefix) {
			own = append(own, tag)
		} else {
			others = append(others, tag)
		}
	}
	return own, others
}

// existing returns one of this server's logical volumes, or fs.ErrNotExist if it is missing. The caller holds
// s.commands.
func (s *Store) existing(lv Name) (*volume, error) {
	v, err := s.findOwn(lv, listKept)
	if v == nil && err == nil {
		err = fmt.Errorf("logical volume %s: %w", lv, fs.ErrNotExist)
	}
	return v, err
}

// Note returns the note (the image's description) that is stored in the tags of a logical volume, or fs.ErrNotExist. It
// does not check the content.
func (s *Store) Note(lv Name) (note []byte, err error) {
	s.commands.Lock()
	defer s.commands.Unlock()
	v, err := s.existing(lv)
	if err != nil {
		return nil, err
	}
	parts, _ := v.tags(notePrefix)
	if len(parts) == 0 {
		return nil, fs.ErrNotExist
	}
	for _, tag := range parts {
		part, _ := base64.RawURLEncoding.DecodeString(tag[strings.LastIndex(tag, ":")+1:]) // the caller notices a damaged note
		note = append(note, part...)
	}
	return note, nil
}

// SetNote atomically and durably replaces the note of a logical volume. An empty one removes it.
func (s *Store) SetNote(lv Name, note []byte) error {
	s.commands.Lock()
	defer s.commands.Unlock()
	v, err := s.existing(lv)
	if err != nil {
		return err
	}
	old, others := v.tags(notePrefix)
	var parts, args []string
	for part := range slices.Chunk(note, base64.RawURLEncoding.DecodedLen(notePart)) {
		parts = append(parts, fmt.Sprintf("%s%02d:%s", notePrefix, len(parts), base64.RawURLEncoding.EncodeToString(part)))
	}
	for _, tag := range slices.Concat(old, parts) {
		if !slices.Contains(parts, tag) {
			args = append(args, "--deltag", tag)
		} else if !slices.Contains(old, tag) {
			args = append(args, "--addtag", tag)
		}
	}
	if len(args) == 0 {
		return nil
	}
	// Turn off LVM's metadata backup, because each takeover changes the notes, and would leave files in
	// /etc/lvm/archive.
	if _, err := s.run(slices.Concat([]string{"lvchange", "--autobackup", "n"}, args, []string{lv.String()})...); err != nil {
		delete(s.listings, lv.VG)
		return err
	}
	v.Tags = strings.Join(append(others, parts...), ",")
	return nil
}

// Image is one of this server's logical volumes.
type Image struct {
	Name
	Bytes int64
}

// Images lists this server's logical volumes in the pool for new images, sorted by name. If the pool has images with
// another server's tag, hint tells the operator how to take them over.
func (s *Store) Images() (list []Image, hint string, err error) {
	s.commands.Lock()
	defer s.commands.Unlock()
	if _, err := s.find(s.pool, 0); err != nil {
		return nil, "", err
	}
	volumes := s.listings[s.pool.VG].volumes
	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		switch v := volumes[name]; {
		case v.Pool != s.pool.LV || !ownName.MatchString(name):
		case v.has(s.tag):
			list = append(list, Image{Name{s.pool.VG, name}, v.size()})
		default:
			if owners, _ := v.tags(tagPrefix); len(owners) > 0 {
				hint = fmt.Sprintf("thin pool %s has images with the tag %s; if it has moved to this server, type `lvchange --addtag %s --deltag %[2]s @%[2]s`, and restart the server", s.pool, owners[0], s.tag)
			}
		}
	}
	return list, hint, nil
}

// Assign renames an unused logical volume so that its name holds the given disk id. If disk is "", it removes the id
// from the name.
func (s *Store) Assign(lv Name, disk string) (Name, error) {
	stem, _, _ := strings.Cut(lv.LV[:strings.LastIndex(lv.LV, "-")], "+")
	to := Name{lv.VG, strings.TrimSuffix(stem+"+"+disk, "+") + lv.LV[strings.LastIndex(lv.LV, "-"):]}
	s.commands.Lock()
	defer s.commands.Unlock()
	return to, s.change(lv.VG, "lvrename", lv.VG, lv.LV, to.LV)
}
