package directory

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
)

// Entry is one row of the directory. Its content must not be modified once a Metadata holds it.
// Invariant: exactly one field is set.
type Entry struct {
	Volume *Volume
	Server *Server
	other  any // a pointer to a value of any other Kind; see As
}

// Key identifies an entry. VolumeKey, ServerKey and RevocationKey make one.
type Key string

// EntryBytesMax bounds the encoding of an entry, unless its kind is Large.
const EntryBytesMax = 16 << 10

// largeEntryBytesMax bounds the encoding of an entry whose kind is Large.
const largeEntryBytesMax = 60 << 10

// EntryOf returns the entry that holds a value of a registered kind.
func EntryOf[T any](value T) Entry { return entryAt(&value) }

func entryAt(pointer any) Entry {
	switch value := pointer.(type) {
	case *Volume:
		return Entry{Volume: value}
	case *Server:
		return Entry{Server: value}
	}
	return Entry{other: pointer}
}

// As returns the value of an entry, or nil if the entry is of another kind.
func As[T any](e Entry) *T {
	value, _ := e.value().(*T)
	return value
}

func (e Entry) value() any {
	switch {
	case e.Volume != nil:
		return e.Volume
	case e.Server != nil:
		return e.Server
	}
	return e.other
}

// kind returns nil for the zero Entry.
func (e Entry) kind() anyKind {
	if As[unknown](e) != nil {
		return unknownKind
	}
	return kindsByType[reflect.TypeOf(e.value())]
}

// Key returns the entry's key.
func (e Entry) Key() Key { return e.kind().key(e.value()) }

// MarshalJSON implements json.Marshaler. An entry is an object with one field, which is named after its kind.
func (e Entry) MarshalJSON() ([]byte, error) {
	if e.kind() == nil {
		return []byte("{}"), nil
	}
	name, _ := e.kind().traits()
	if u := As[unknown](e); u != nil {
		name = u.kind
	}
	return json.Marshal(map[string]any{name: e.value()})
}

// UnmarshalJSON implements json.Unmarshaler. An object without exactly one field yields an entry that fails Check.
func (e *Entry) UnmarshalJSON(text []byte) (err error) {
	*e = Entry{}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil || len(fields) != 1 {
		return err
	}
	for name, body := range fields {
		if kind := kindsByName[name]; kind != nil {
			*e = entryAt(kind.blank())
			err = json.Unmarshal(body, e.value())
		} else {
			*e = entryAt(parseUnknown(name, body))
		}
	}
	return err
}

// Check validates an entry from a peer or from disk.
func (e Entry) Check() error {
	kind := e.kind()
	if kind == nil || e != entryAt(e.value()) {
		return errors.New("an entry of the cluster's directory must be of exactly one kind")
	}
	bytesMax := EntryBytesMax
	if _, large := kind.traits(); large {
		bytesMax = largeEntryBytesMax
	}
	err := kind.check(e.value())
	if err == nil {
		var b []byte
		if b, err = e.MarshalJSON(); len(b) > bytesMax {
			err = fmt.Errorf("the entry has %d bytes, at most %d are allowed", len(b), bytesMax)
		}
	}
	if err != nil {
		return fmt.Errorf("entry %.80q: %w", e.Key(), err)
	}
	return nil
}

// Merge returns the result of merging two entries with the same key (rule N1).
func (e Entry) Merge(o Entry) Entry { return e.kind().merge(e.value(), o.value()) }

// Overtakes reports whether another command's change in e supersedes the change in o. Both entries have the same key.
func (e Entry) Overtakes(o Entry) bool { return e.kind().overtakes(e.value(), o.value()) }

// terms returns the terms under which the index lists the entry, which may be zero.
func (e Entry) terms() []term {
	if e.kind() == nil {
		return nil
	}
	return e.kind().terms(e.value())
}

// Later returns the newer of a and b. order is the comparison of their versions; if it is 0, their encodings decide.
func Later[Part any](order int, a, b Part) Part {
	if order > 0 || order == 0 && CompareEncoded(a, b) >= 0 {
		return a
	}
	return b
}

// CompareEncoded orders two values by their JSON encodings. The longer encoding is greater, so that an entry from an
// old server, which drops the fields of a later release, loses the merge.
func CompareEncoded(a, b any) int {
	x := Encode(a)
	y := Encode(b)
	return cmp.Or(cmp.Compare(len(x), len(y)), bytes.Compare(x, y))
}

// Encode returns the JSON of an entry that has passed Check, or of a part of one.
func Encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("blockrepl: bug: encode an entry of the directory: %v", err))
	}
	return b
}
