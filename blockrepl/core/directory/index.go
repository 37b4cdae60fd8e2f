package directory

import "slices"

// term is a word of one kind's Index or, without a kind, the key of an owner.
type term struct{ kind, word string }

func ownedBy(owner Key) term { return term{word: string(owner)} }

// index maps each term to the keys of its entries, in ascending order. A list of keys is never modified.
type index [Buckets]map[term][]Key

func (x *index) keys(of term) []Key { return x[bucketOf(of.word)][of] }

// move lists an entry under the terms in now, in place of those in was.
func (x *index) move(key Key, was, now []term, own *[Buckets]bool) {
	if slices.Equal(was, now) {
		return
	}
	for _, name := range slices.Concat(now, was) {
		b := bucketOf(name.word)
		m := unshare(&x[b], &own[b])
		at, listed := slices.BinarySearch(m[name], key)
		switch wanted := slices.Contains(now, name); {
		case wanted == listed:
		case wanted:
			m[name] = slices.Concat(m[name][:at], []Key{key}, m[name][at:])
		case len(m[name]) == 1:
			delete(m, name)
		default:
			m[name] = slices.Concat(m[name][:at], m[name][at+1:])
		}
	}
}

// Find returns the values for which their kind's Index returns word, sorted by key.
func Find[T any](t *Metadata, word string) (list []T) {
	for _, key := range t.index.keys(term{KindOf[T]().Name, word}) {
		value, _ := Lookup[T](t, key)
		list = append(list, value)
	}
	return list
}
