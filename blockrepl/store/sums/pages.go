package sums

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"syscall"
	"time"
)

// comes from: a lookup of a sum that has not changed since the last fold
// does:       reads and checks the pages of its region and its leaf, and caches them
// goes to:    table.go

// ref says where the page of a region or a leaf is, and holds the page's CRC. The zero value stands for a range whose
// sums are all Zero.
type ref struct {
	place place
	crc   uint32 // of the page
}

const refBytes = 8

type place uint32

const (
	allZero place = iota // no page
	allNone              // no page
	firstSlot
	secondSlot
)

// uniformRef returns the ref of a range that is all Zero or all None.
func uniformRef(s Sum) ref {
	if s == Zero {
		return ref{place: allZero}
	}
	return ref{place: allNone}
}

// leaf returns zeroLeaf or noneLeaf if r stands for a range that has no page, and otherwise nil.
func (r ref) leaf() *leaf {
	switch r.place {
	case allZero:
		return zeroLeaf
	case allNone:
		return noneLeaf
	}
	return nil
}

// next returns the ref for a new version of r's page. Each page has two slots in the file, and the new version takes
// the other one, so that r stays valid after a crash.
func (r ref) next(page []byte) ref {
	if r.place == firstSlot {
		return ref{secondSlot, checksum(0, page)}
	}
	return ref{firstSlot, checksum(0, page)}
}

// regionPage is the index of a region's own page among those of its leaves.
const regionPage = -1

// offset returns the position in the file of page j of region i.
func (r ref) offset(i int64, j int) int64 {
	return ((2*i+int64(r.place-firstSlot))*(regionLeaves+1) + int64(j+1)) * pageBytes
}

func appendRef(b []byte, r ref) []byte {
	return binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, uint32(r.place)), r.crc)
}

func decodeRef(b []byte) ref {
	r := ref{place(binary.LittleEndian.Uint32(b)), binary.LittleEndian.Uint32(b[4:])}
	if r.place > secondSlot {
		return ref{place: allNone}
	}
	return r
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(seed uint32, b []byte) uint32 { return crc32.Update(seed, castagnoli, b) }

// cachedRegion is a region's page, and those of its leaves that were read. The refs, and each leaf, are never
// modified.
type cachedRegion struct {
	refs   [regionLeaves]ref
	leaves [regionLeaves]*leaf
}

// bytes returns the memory of c, which may be nil.
func (c *cachedRegion) bytes() int64 {
	if c == nil {
		return 0
	}
	return pageBytes + leavesBytes(&c.leaves)
}

var errPage = errors.New("wrong checksum")

// readPage reads page j of region i. Any error but errOutage means that the page is lost.
func (f *files) readPage(page []byte, at ref, i int64, j int) error {
	n, asked := 0, time.Now()
	off := at.offset(i, j)
	store := f.store()
	file, err := f.pagesFile(false)
	if err == nil {
		n, err = file.ReadAt(page, off)
	}
	switch {
	case n == len(page) && checksum(0, page) == at.crc:
		return nil
	case f.store() != store: // a Move has closed the file
		return f.readPage(page, at, i, j)
	case err == nil, errors.Is(err, io.EOF):
		err = errPage
	case errors.Is(err, syscall.EIO) && f.outage.mayPass(asked):
		return errOutage
	}
	return fmt.Errorf("read the page at %d of %s: %w", off, f.path(pagesSuffix), err)
}

// load returns the leaf with the given index in the table, as of the last fold. It reads the leaf's page unless that is
// cached. The sums of a damaged page are None. So are those of a page that cannot be read at present, but that is not
// cached, and final is false.
func (t *Table) load(number int64) (_ *leaf, final bool) {
	defer t.files.store().evict()
	i := number / regionLeaves
	j := int(number % regionLeaves)
	var page [pageBytes]byte
	for { // repeats after loading the region, or if a fold or an eviction interfered; each takes far longer than a read
		t.mu.RLock()
		r := t.regions[i]
		l := r.stored(j)
		at := ref{}
		if r.cached != nil {
			at = r.cached.refs[j]
		}
		t.mu.RUnlock()
		switch {
		case l != nil:
			return l, true
		case r.cached == nil:
			if _, final := t.loadRegion(i, r.ref); !final {
				return noneLeaf, false
			}
			continue
		}
		l = &leaf{rest: None}
		err := t.files.readPage(page[:], at, i, j)
		if errors.Is(err, errOutage) {
			t.files.lost(err)
			return noneLeaf, false
		}
		if err == nil {
			l = decodeLeaf(page[:])
		}
		if current := t.cacheLeaf(i, j, r.ref, l); current || err == nil {
			t.files.lost(err)
			return l, true
		}
	}
}

// cacheLeaf caches l as leaf j of region i, provided that the region still has the ref under which l was read. It
// reports whether the region has that ref.
func (t *Table) cacheLeaf(i int64, j int, under ref, l *leaf) (current bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.regions[i]
	if r.ref == under && r.cached != nil && r.cached.leaves[j] == nil {
		r.cached.leaves[j] = l
		t.cachedBytes.add(l.bytes())
	}
	return r.ref == under
}

func decodeLeaf(page []byte) *leaf {
	var all [leafBlocks]Sum
	for at := range all {
		all[at] = Sum(binary.LittleEndian.Uint32(page[4*at:]))
		if all[at] == unchanged {
			all[at] = None
		}
	}
	return leafOf(&all)
}

// loadRegion reads the page of region i and returns its refs. It caches them if at is still the region's ref. final is
// false if the page cannot be read at present.
func (t *Table) loadRegion(i int64, at ref) (refs [regionLeaves]ref, final bool) {
	var page [pageBytes]byte
	c := new(cachedRegion)
	err := t.files.readPage(page[:], at, i, regionPage)
	if errors.Is(err, errOutage) {
		t.files.lost(err)
		return refs, false
	}
	for j := range c.refs {
		c.refs[j] = decodeRef(page[j*refBytes:])
		if err != nil {
			c.refs[j] = ref{place: allNone}
		}
	}
	refs = c.refs
	t.mu.Lock()
	r := &t.regions[i]
	current := r.ref == at
	if current && r.cached == nil {
		r.cached = c
		t.cachedBytes.add(c.bytes())
	}
	t.mu.Unlock()
	if current {
		t.files.lost(err)
	}
	return refs, true
}

// dropCached drops cached pages, region by region, until n bytes are free or none is left.
func (t *Table) dropCached(n int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.files
	for left := len(t.regions); left > 0 && n > 0; left-- {
		f.hand = (f.hand + 1) % len(t.regions)
		r := &t.regions[f.hand]
		freed := r.cached.bytes()
		t.cachedBytes.add(-freed)
		r.cached = nil
		n -= freed
	}
}
