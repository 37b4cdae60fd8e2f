package directory

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
)

// Kind describes the entries that hold a T. Its functions are pure, and only Ballots.Stamp modifies its argument.
//
// A new kind must suit the servers that do not know it (rule N12). Its JSON has a string "id" and a number "version",
// its Key is KeyOf(Name, id), and its Merge keeps the higher version, or else the greater one by CompareEncoded.
type Kind[T any] struct {
	Name  string // the one field of the entry's JSON
	Large bool   // the encoding may exceed EntryBytesMax
	Key   func(*T) Key
	// Check validates a value from a peer or from disk.
	Check func(*T) error
	// Merge must be commutative, associative and idempotent (rule N1).
	Merge func(a, b *T) T
	// Overtakes, unless it is nil, reports whether another command's change in stored supersedes the change in sent.
	Overtakes func(stored, sent *T) bool
	// Index, unless it is nil, returns the words by which Find finds a value.
	Index func(*T) []string
	// Owner and Obsolete, unless they are nil, let entries be deleted (rule N13). Owner returns the key of an entry that
	// is never deleted, and Obsolete reports whether that entry proves that nobody needs the value. The proof must hold
	// for every earlier version of the value too. If a later version of the owner can lift the proof, then the deleted
	// value must have no effect under that version, and must lose against every value that is written afterwards.
	Owner    func(*T) Key
	Obsolete func(value *T, owner Entry) bool
	// Ballots is set for a setting, which commands change through dirsync.Register.
	Ballots *Ballots[T]
}

// anyKind is a Kind without its type parameter. Each value is a *T.
type anyKind interface {
	traits() (name string, large bool)
	blank() any
	key(value any) Key
	check(value any) error
	merge(a, b any) Entry
	overtakes(stored, sent any) bool
	terms(value any) []term
	isOwned() bool
	owner(t *Metadata, value any) (Entry, bool)
	obsoletedBy(t *Metadata, value any) (Entry, bool)
}

// These maps change only while the program is initialized.
var (
	kindsByName = map[string]anyKind{}
	kindsByType = map[reflect.Type]anyKind{}
)

// Define registers a kind of entry. Only an init function may call it.
func Define[T any](k Kind[T]) {
	if !isKindName(k.Name) || kindsByName[k.Name] != nil || kindsByType[reflect.TypeFor[*T]()] != nil {
		panic(fmt.Sprintf("blockrepl: bug: the kind of entry %q is misnamed, or defined twice", k.Name))
	}
	kindsByName[k.Name] = &k
	kindsByType[reflect.TypeFor[*T]()] = &k
}

// Kinds returns the names of the registered kinds, sorted.
func Kinds() []string { return slices.Sorted(maps.Keys(kindsByName)) }

// KindOf returns the kind that was registered for T. The caller must not modify it.
func KindOf[T any]() *Kind[T] { return kindsByType[reflect.TypeFor[*T]()].(*Kind[T]) }

func (k *Kind[T]) traits() (string, bool) { return k.Name, k.Large }
func (k *Kind[T]) blank() any             { return new(T) }
func (k *Kind[T]) key(value any) Key      { return k.Key(value.(*T)) }
func (k *Kind[T]) check(value any) error  { return k.Check(value.(*T)) }
func (k *Kind[T]) merge(a, b any) Entry   { return EntryOf(k.Merge(a.(*T), b.(*T))) }

func (k *Kind[T]) overtakes(stored, sent any) bool {
	return k.Overtakes != nil && k.Overtakes(stored.(*T), sent.(*T))
}

func (k *Kind[T]) terms(value any) (list []term) {
	if k.Index != nil {
		for _, word := range k.Index(value.(*T)) {
			list = append(list, term{k.Name, word})
		}
	}
	if k.Owner != nil {
		list = append(list, ownedBy(k.Owner(value.(*T))))
	}
	return list
}

func (k *Kind[T]) isOwned() bool { return k.Owner != nil }

func (k *Kind[T]) owner(t *Metadata, value any) (Entry, bool) {
	if k.Owner == nil {
		return Entry{}, false
	}
	return t.Get(k.Owner(value.(*T)))
}

func (k *Kind[T]) obsoletedBy(t *Metadata, value any) (Entry, bool) {
	owner, known := k.owner(t, value)
	return owner, known && k.Obsolete(value.(*T), owner)
}
