package uploader

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: proof.go, and the proof of a standby. Does: computes the digests of the volume or of a snapshot from the
// image's checksums. Goes to: restore.Plan.Compare.

var errImageReplaced = errors.New("a resync or a repair has changed the image meanwhile")

// Meter measures the content of a volume on this server.
type Meter struct {
	v    Volume
	host *Host
}

// Meter returns the volume's Meter, which needs no archive.
func (s *Switch) Meter() Meter { return Meter{s.v, &s.host} }

// Measuring is a measurement of the volume after the record Seq. The caller must close it.
type Measuring struct {
	*apply.Census
	meter    Meter
	tally    *sums.Tally
	imageGen uint64
}

// Begin fixes the present state of the image as the one to measure. Writes may continue at once.
func (m Meter) Begin() (*Measuring, error) { return m.begin(sums.NewTally(), record.MaxSize) }

func (m Meter) begin(tally *sums.Tally, sizeMax int64) (*Measuring, error) {
	state := m.v.State()
	if !state.Consistent {
		return nil, errImageReplaced
	}
	census, err := m.host.Applier.BeginCensus(tally, sizeMax)
	return &Measuring{census, m, tally, state.ImageGen}, err
}

// Finish reads the image's checksums, at the pace of a base (full backup).
func (m *Measuring) Finish(ctx context.Context) (*restore.Measurement, error) {
	bad, err := m.Scan(ctx, m.meter.host.Gate)
	if now := m.meter.v.State(); err == nil && (!now.Consistent || now.ImageGen != m.imageGen) {
		err = errImageReplaced
	}
	return &restore.Measurement{Seq: m.Seq, Digests: m.tally.Digests, Unknown: bad, SumOf: m.SumOf}, err
}

// CompareSnapshot compares the snapshot that src reads with the plan of the archived snapshot at the record seq. It reads
// only the blocks that have changed since the snapshot, because the image's checksums cover the others. save is as for
// restore.Plan.Compare.
func (m Meter) CompareSnapshot(ctx context.Context, src *pointintime.Reader, plan *restore.Plan, seq record.Seq, save bool) (*archive.Comparison, error) {
	tally := sums.NewTally()
	for x, err := range src.Changed(ctx) {
		if err == nil {
			err = m.countSnapshot(ctx, tally, src, x)
		}
		if err != nil {
			return nil, err
		}
	}
	rest, err := m.begin(tally, src.SizeBytes)
	if err != nil {
		return nil, err
	}
	defer rest.Close()
	measured, err := rest.Finish(ctx)
	if err != nil {
		return nil, err
	}
	measured.Seq = seq
	measured.Thorough = true // a snapshot is compared only once
	c, err := plan.Compare(ctx, measured, save)
	if err != nil {
		return nil, err
	}
	// Clients may have written between the list of changes and the census, so only the snapshot's bytes prove a difference.
	exact := measured.NewTally()
	for _, i := range c.Differing {
		if err := m.countSnapshot(ctx, exact, src, archive.RangeExtent(i, src.SizeBytes)); err != nil {
			return nil, err
		}
		measured.Digests[i] = exact.Digests[i]
	}
	c.Differing = c.Digests.Differing(measured.Digests)
	return c, nil
}

// countSnapshot reads and counts the blocks of a snapshot that x touches.
func (m Meter) countSnapshot(ctx context.Context, tally *sums.Tally, src *pointintime.Reader, x record.Extent) error {
	const block = sums.BlockBytes
	blocksOf := func(x record.Extent) (lo, hi int64) { return x.Lo / block, (x.Hi + block - 1) / block }
	extentOf := func(lo, hi int64) record.Extent {
		return record.Extent{Lo: lo * block, Hi: min(hi*block, src.SizeBytes)}
	}
	for data, err := range src.Data(ctx, extentOf(blocksOf(x))) {
		if err != nil {
			return err
		}
		for lo, hi := range tally.Uncounted(blocksOf(data)) {
			p := record.Alloc(int(extentOf(lo, hi).Len()))
			err := m.host.Gate.Do(ctx, int64(len(p)), func() error {
				return readRanges(ctx, []archive.Range{{Off: lo * block, Into: p}}, src.ReadAt)
			})
			if err != nil {
				return err
			}
			tally.Count(lo, sums.Append(nil, lo, p))
			record.Free(p)
		}
	}
	tally.CountZeroes(blocksOf(x))
	return nil
}
