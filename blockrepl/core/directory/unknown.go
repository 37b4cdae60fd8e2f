package directory

import (
	"cmp"
	"encoding/json"
	"errors"
	"strings"
)

// unknown is the value of an entry whose kind a later release has added (rule N12).
type unknown struct {
	kind    string
	id      string
	version uint64
	text    json.RawMessage
}

var unknownKind = &Kind[unknown]{
	Large:     true,
	Key:       func(u *unknown) Key { return KeyOf(u.kind, u.id) },
	Check:     (*unknown).check,
	Merge:     func(a, b *unknown) unknown { return *Later(a.compare(b), a, b) },
	Overtakes: func(stored, sent *unknown) bool { return stored.compare(sent) > 0 },
}

// KeyOf returns the key of an entry whose kind is newer than release 0.5.0. It differs from every key of the older
// kinds, because those have no slash in their first word.
func KeyOf(kind, id string) Key { return Key(kind + "/" + id) }

func parseUnknown(kind string, text json.RawMessage) *unknown {
	var header struct {
		ID      string `json:"id"`
		Version uint64 `json:"version"`
	}
	_ = json.Unmarshal(text, &header) // a field of another type counts as absent, so that the entry spoils no message
	return &unknown{kind: kind, id: header.ID, version: header.Version, text: text}
}

// MarshalJSON implements json.Marshaler.
func (u *unknown) MarshalJSON() ([]byte, error) { return u.text, nil }

func (u *unknown) compare(o *unknown) int {
	return cmp.Or(cmp.Compare(u.version, o.version), CompareEncoded(u, o))
}

func (u *unknown) check() error {
	if !isKindName(u.kind) {
		return errors.New("the name of its kind is invalid")
	}
	return nil
}

// isKindName reports whether a kind may have that name. The directory's file uses two names for its other lines.
func isKindName(name string) bool {
	return name != "" && name != "format" && name != "merged" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789_") == ""
}
