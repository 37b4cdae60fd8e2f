package image

import (
	"bytes"
	"path/filepath"
	"testing"
)

func TestMoveSharesTheBlocksThatRelativesOnTheNewDiskHave(t *testing.T) {
	const size = 3<<20 + sector
	dir, content := xfs(t), make([]byte, size)
	rnd := seeded(t)
	for i := range content {
		content[i] = byte(1 + rnd.IntN(255))
	}
	holding := func(dir, name string, data []byte, changes ...Change) *Image {
		im, err := Open(Options{Path: filepath.Join(dir, name), Size: int64(max(len(data), sector)), Create: true})
		succeed(t, err)
		t.Cleanup(func() { im.Close() })
		succeed(t, im.Apply(append(Writes(data, 0, false), changes...)))
		return im
	}
	changed := holding(dir, "changed", content, write(BlockBytes, fill(2*BlockBytes, 0)), write(2<<20, fill(1, 0)))
	short := holding(dir, "short", content[:1<<20], write(2*BlockBytes, fill(1, 0)))
	closed := holding(dir, "closed", content)
	succeed(t, closed.Close())
	elsewhere := holding(t.TempDir(), "elsewhere", content)
	from := holding(t.TempDir(), "from", content)
	m := mirror(t, from, holding(dir, "to", nil))
	m.ShareWith([]*Image{closed, elsewhere, changed, short})
	written := int64(0)
	for step := (Step{Bytes: 1}); step.Bytes > 0; written += step.Written - step.Shared {
		var err error
		step, err = m.Next()
		succeed(t, err)
	}
	if want := int64(2*BlockBytes + sector); written != want {
		t.Errorf("%d bytes were written, want %d", written, want)
	}
	succeed(t, m.Sync())
	finish(t, m)
	if got := SharedOf(filepath.Join(dir, "to")); got < 0.99 {
		t.Errorf("the new file shares %.2f of its blocks", got)
	}
	succeed(t, changed.Apply([]Change{write(0, fill(1<<20, 9))}))
	got := make([]byte, size)
	succeed(t, from.ReadAt(got, 0))
	if !bytes.Equal(got, content) {
		t.Error("the image has other content")
	}
}
