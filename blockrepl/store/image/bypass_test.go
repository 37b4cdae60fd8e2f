package image

import (
	"bytes"
	"testing"
)

const farApart = 4 * streamBytes

// evictedImage returns an image that has bypassLeast ones at farApart and at twice that, and nothing in the page cache.
func evictedImage(t *testing.T) *Image {
	im := summed(sparse(t, 3*farApart))
	if !im.osFile().bypass.allowed {
		t.Skip("needs ext4 or XFS")
	}
	applyAll(t, im, write(farApart, fill(bypassLeast, 1)), write(2*farApart, fill(bypassLeast, 1)))
	succeed(t, im.Sync())
	dropCache(im.osFile().fd)
	if some, err := im.osFile().anyCached(0, 3*farApart); some || err != nil {
		t.Skipf("the kernel has kept pages of the image (%v)", err)
	}
	return im
}

// readCaches reads the ones at off, and reports whether they are in the page cache afterwards.
func readCaches(t *testing.T, im *Image, off int64) bool {
	t.Helper()
	p := pageAligned(bypassLeast)
	if err := im.ReadAt(p, off); err != nil || !bytes.Equal(p, fill(bypassLeast, 1)) {
		t.Fatalf("wrong data at %d: %v", off, err)
	}
	some, err := im.osFile().anyCached(off, len(p))
	succeed(t, err)
	return some
}

func TestLargeRandomReadsEnterTheCacheOnlyNowAndThen(t *testing.T) {
	for _, withGuard := range []bool{false, true} {
		im := evictedImage(t)
		if withGuard {
			im.UseGuard(&countdown{left: 1 << 30})
		}
		for i := int64(1); i <= cacheEvery; i++ {
			if got, want := readCaches(t, im, (1+i%2)*farApart), i == cacheEvery; got != want {
				t.Errorf("guard %v: read %d is cached: %v, want %v", withGuard, i, got, want)
			}
		}
	}
}

func TestNearAndPartlyCachedReadsUseTheCache(t *testing.T) {
	im := evictedImage(t)
	readCaches(t, im, farApart)
	if !readCaches(t, im, farApart) {
		t.Error("a read near the previous one has skipped the cache")
	}
	applyAll(t, im, write(2*farApart+block, fill(block, 2)))
	if im.osFile().bypasses(pageAligned(bypassLeast), 2*farApart) {
		t.Error("a read of a dirty page would skip the cache")
	}
}

// Bug: sequential readers that took turns looked random, and lost their readahead.
func TestInterleavedStreamsAreRecognized(t *testing.T) {
	for _, c := range []struct {
		readers, stride int64
		want            bool
	}{{2, bypassLeast, true}, {streamsMax, bypassLeast, true}, {streamsMax + 1, bypassLeast, false}, {2, 2 * bypassLeast, false}} {
		var s streams
		for round := range int64(4) {
			for reader := range c.readers {
				off := (1+reader)*farApart + round*c.stride
				if got := s.note(off, off+bypassLeast); got != (c.want && round > 0) {
					t.Errorf("%+v: read %d of reader %d continues a stream: %v", c, round, reader, got)
				}
			}
		}
	}
}

func TestFastStreamDisplacesNoSlowOne(t *testing.T) {
	d, p := evictedImage(t).osFile(), pageAligned(bypassLeast)
	d.bypasses(p, 2*farApart)
	for i := range int64(2 * streamsMax) {
		d.bypasses(p, i*bypassLeast)
	}
	if d.bypasses(p, 2*farApart+bypassLeast) {
		t.Error("the slow stream would skip the cache")
	}
}
