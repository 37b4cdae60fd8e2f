package record

import "sync/atomic"

// Several goroutines read a sealed record at once, so none of them can call Free. For a large record that costs much:
// each new buffer is cold in the processor's cache, and the garbage collector runs many times a second. The readers of
// a large record therefore count themselves, and the last one frees the buffer.
//
// Forgetting Release or Retire is safe, because the buffer is then left to the garbage collector.

// retired is added to Record.holds by Retire.
const retired = 1 << 30

// poisons is set by PoisonRetired.
var poisons atomic.Bool

// PoisonRetired makes this process overwrite each record that Retire or Release frees. Tests call it, so that a reader
// who lacks a Hold sees wrong bytes at once, and not only if the buffer happens to be reused.
func PoisonRetired() { poisons.Store(true) }

// Reusable reports whether the record is a write that is large enough for Hold, Release and Retire. They do nothing to
// other records.
func (r *Record) Reusable() bool {
	return r.Kind == KindWrite && r.Stored >= ReuseMin && r.Stored <= poolSizeMax
}

// Hold keeps Raw intact until Release. It must be called before Retire.
func (r *Record) Hold() {
	if r.Reusable() {
		atomic.AddInt32(&r.holds, 1)
	}
}

// Release ends one Hold. Afterwards the caller may use only the record's Header. Release never frees a record on which
// nobody calls Retire.
func (r *Record) Release() { r.count(-1) }

// Retire frees the record's buffer as soon as no Hold is left. The record's owner may call it once, when everybody who
// still needs Raw has called Hold.
func (r *Record) Retire() { r.count(retired) }

func (r *Record) count(n int32) {
	if !r.Reusable() {
		return
	}
	holds := atomic.AddInt32(&r.holds, n)
	if holds != retired {
		return
	}
	if poisons.Load() {
		poison(r.Raw)
	}
	Free(r.Raw[HeaderSize:])
}

// poison fills b with a byte that is not zero, because zeroes may be the right contents.
func poison(b []byte) {
	b[0] = 0xdb
	for done := 1; done < len(b); done *= 2 {
		copy(b[done:], b[:done])
	}
}
