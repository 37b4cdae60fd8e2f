package restore

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Verify checks that every object needed by a span or a named snapshot exists, and is not cold. If data is set, it also reads them all
// and reports its progress in objects.
func Verify(ctx context.Context, a *archive.Archive, data bool, progress func(done, total int)) (*archive.Checked, error) {
	e, err := inventory.ReadEntry(ctx, a)
	if err != nil {
		return nil, err
	}
	c := new(archive.Checked)
	if e.Damage != nil {
		c.Damaged(e.Damage)
	}
	if e.OnlyShares() {
		return c, verifyShared(ctx, a, e, data, c)
	}
	if e.Unwritten {
		c.Snapshots = len(e.Snapshots)
		return c, nil
	}
	return a.VerifyObjects(ctx, c, &e.Description, e.Manifest, data, progress)
}

// verifyTries bounds the checks of VerifyPinned.
const verifyTries = 3

// VerifyPinned is Verify under a pin of all backups. If a pruning deletes bases meanwhile, because it began earlier or
// the pin was refused, the check is repeated, so that expired objects are not reported as damage.
func VerifyPinned(ctx context.Context, a *archive.Archive, data bool, by archive.Pinner) (*archive.Checked, error) {
	names := func() ([]archive.BaseName, error) {
		return archive.ListParsed(ctx, a, objstore.BasesDir, archive.ParseBase)
	}
	before, err := names()
	if err != nil {
		return nil, err
	}
	if len(before) > 0 {
		by.All = true
		defer a.Pin(ctx, before[0].At.Seq, by).Release()
	}
	for try := 1; ; try++ {
		c, err := Verify(ctx, a, data, func(int, int) {})
		if err == nil && len(c.Damage) == 0 || err != nil && !archive.IsDamage(err) || try == verifyTries {
			return c, err
		}
		after, unlisted := names()
		if unlisted != nil || !slices.ContainsFunc(before, func(b archive.BaseName) bool { return !slices.Contains(after, b) }) {
			return c, err
		}
		before = after
	}
}

// ReadAll restores the plan to nowhere, which shows that all its objects can be read. It returns the bytes written.
func (p *Plan) ReadAll(ctx context.Context) (bytes int64, err error) {
	_, err = p.Restore(ctx, countingSink{&bytes}, func(int) {})
	return bytes, err
}

// countingSink is a Sink that only counts the written bytes.
type countingSink struct{ bytes *int64 }

func (s countingSink) Write(p []byte, _ int64) error {
	*s.bytes += int64(len(p))
	return nil
}

func (countingSink) Zero(_, _ int64) error { return nil }

func (countingSink) Resize(int64) error { return nil }
