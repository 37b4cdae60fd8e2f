package record

import (
	"encoding/binary"
	"math/bits"
	"math/rand/v2"
	"strings"
	"sync"
	"unsafe"
)

// A payload that does not compress becomes part of a record without a copy when its buffer has space for the
// header in front:
//
//	┌────────────┬──────────────┬───────┬───────────┐
//	│ header 128 │ payload n    │ spare │ guard 16  │   one array of a class
//	└────────────┴──────────────┴───────┴───────────┘
//	             └ Alloc's slice: length n, capacity up to the array's end
//
// The guard distinguishes such a slice from any other: it holds a number drawn at the start of the process,
// mixed with the payload's address. A slice whose start has moved or whose capacity has shrunk fails that check, and is
// copied.
const (
	guardSize  = 16
	classBase  = HeaderSize + guardSize + classSpare
	classSpare = 16 // room for s2's worst-case growth, so that a payload of a power of two still fits its size class
	classMin   = 512
)

var guardKey = [2]uint64{rand.Uint64() | 1, rand.Uint64() | 1}

// classes is the number of buffer sizes that are pooled. The sizes are classMin times the powers of two, with one size
// halfway between: 512, 768, 1024, 1536 …
const classes = 2*17 + 1

var pools [classes]sync.Pool // one pool for each size class; each holds pointers to first bytes, so that Put does not allocate

func classSize(i int) int {
	s := classMin << (i / 2)
	return s + (i%2)*s/2
}

// classOf returns the smallest size class whose buffers hold n bytes; n <= MaxPayload.
func classOf(n int) int {
	if n <= classMin {
		return 0
	}
	k := bits.Len(uint(n-1)) - 1 // 2^k < n <= 2^(k+1)
	i := (k - 9) * 2
	if n <= classSize(i+1) {
		return i + 1
	}
	return i + 2
}

// Alloc returns a payload buffer of n bytes with undefined contents, 0 <= n <= MaxPayload. NewWrite takes it
// over without a copy if it does not compress; Free releases one that was not used.
func Alloc(n int) []byte {
	if n < 0 || n > MaxPayload {
		panic("record: bug: Alloc of more than MaxPayload")
	}
	i := classOf(n)
	total := classSize(i) + classBase
	var raw []byte
	if p, ok := pools[i].Get().(*byte); ok {
		raw = unsafe.Slice(p, total)
	} else {
		raw = Uncleared(total)
	}
	p := raw[HeaderSize:total:total]
	stamp(p)
	return p[:n]
}

// Uncleared is like make([]byte, n) without zeroing, for a buffer that is about to be overwritten. Each garbage
// collection empties the pools, and clearing the new buffers cost 6 % of large writes. It uses strings.Builder, which
// is the way to get such memory in Go.
func Uncleared(n int) []byte {
	var b strings.Builder
	b.Grow(n)
	b.WriteByte(0) // an empty builder has no address
	return unsafe.Slice(unsafe.StringData(b.String()), n)
}

// AllocRaw returns a buffer of n bytes for a whole record as read from a disk or a link, HeaderSize <= n <=
// HeaderSize+MaxPayload, for Decode. Record.Free releases it.
func AllocRaw(n int) []byte {
	p := Alloc(n - HeaderSize)
	raw, _ := withHeadroom(p)
	return raw
}

// Free releases a buffer from Alloc. Any other slice is ignored, so that a caller need not know where it came
// from. The caller must not use p again.
func Free(p []byte) {
	raw, ok := withHeadroom(p)
	if !ok {
		return
	}
	size := cap(raw) - classBase
	if size > poolSizeMax {
		return
	}
	raw = raw[:cap(raw)]
	clear(raw[len(raw)-guardSize:]) // erase the guard, so that a second Free ignores the buffer
	pools[classOf(size)].Put(unsafe.SliceData(raw))
}

// Free releases the record's buffer if it came from Alloc. Only the sole owner of the record and its bytes
// may call it; otherwise leave it to the garbage collector.
func (r *Record) Free() {
	if cap(r.Raw) > HeaderSize {
		Free(r.Raw[HeaderSize:])
	}
	r.Raw = nil
}

// withHeadroom extends a slice from Alloc backwards, over the space reserved for a record's header. The result's
// capacity reaches to the array's end. It returns false for a slice that is not from Alloc.
func withHeadroom(p []byte) ([]byte, bool) {
	c := cap(p)
	if c < classMin+classSpare+guardSize {
		return nil, false
	}
	size := c - classSpare - guardSize
	if size > MaxPayload || classSize(classOf(size)) != size || !stamped(p[:c]) {
		return nil, false
	}
	first := (*byte)(unsafe.Add(unsafe.Pointer(unsafe.SliceData(p)), -HeaderSize))
	return unsafe.Slice(first, HeaderSize+c)[:HeaderSize+len(p)], true
}

func stamp(p []byte) {
	g := p[len(p)-guardSize:]
	addr := uint64(uintptr(unsafe.Pointer(unsafe.SliceData(p))))
	binary.LittleEndian.PutUint64(g, guardKey[0]^addr)
	binary.LittleEndian.PutUint64(g[8:], guardKey[1])
}

func stamped(p []byte) bool {
	g := p[len(p)-guardSize:]
	addr := uint64(uintptr(unsafe.Pointer(unsafe.SliceData(p))))
	return binary.LittleEndian.Uint64(g) == guardKey[0]^addr && binary.LittleEndian.Uint64(g[8:]) == guardKey[1]
}
