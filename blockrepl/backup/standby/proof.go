package standby

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the end of a round. Does: compares the standby with the archive whenever the source has proven the archive
// anew, and at least daily (rule E3). The comparison is a job of its own, so the standby keeps following meanwhile.
// Goes to: mend.go, in a later round.

var errMoving = errors.New("the standby is between two states of its source")

// proofState is what a follower remembers of its comparisons. follower.mu guards it.
type proofState struct {
	found   *proofResult   // the result that the next round must act on, or nil
	equal   *proofResult   // the last comparison of the present content, if it found no difference
	copies  map[int64]bool // by their times, the snapshots whose copies are proven
	failure string
	source  client.Proof // the source's proof of the archive
	// ofRebuilt is the proof in the source's manifest if that manifest was rebuilt, or nil.
	ofRebuilt *archive.Proof
	// possible is when the standby had first caught up with a source that proves its archive, or zero.
	possible time.Time
}

func (p *proofState) noteManifest(h *archive.Manifest) {
	p.source = h.Proof.Proof
	p.ofRebuilt = nil
	if h.Rebuilt != 0 {
		p.ofRebuilt = new(h.Proof)
	}
}

// proofResult is the result of one comparison.
type proofResult struct {
	*archive.Comparison
	began    record.Seq        // Standby.Began, which tells whether the standby still follows the same source
	snapshot *archive.Snapshot // nil for the present content
	at       record.Pos
	digest   uint64
	against  archive.Proof
	time     time.Time // by the server's wall clock
	ended    time.Time
	// irreplaceable is why the archive cannot supply a snapshot whose copy differs, or nil.
	irreplaceable error
}

// isAgainst reports whether the comparison f has used the source's present proof. f may be nil.
func (f *proofResult) isAgainst(p *archive.Proof) bool {
	return f != nil && f.against.Base == p.Base && f.against.Number == p.Number && f.against.Sum == p.Sum && f.against.Digest == p.Digest
}

// proofOf returns the stored proof of a standby, or an empty one.
func proofOf(s *writers.Standby) (p client.Proof) {
	_ = json.Unmarshal(s.Proof, &p) // the next comparison replaces a missing or unreadable proof
	return p
}

// tendProof acts on the result of the last comparison, or starts the next one if that is due.
func (x *session) tendProof(ctx context.Context) error {
	if x.source.Manifest == nil {
		return nil
	}
	theirs := x.source.Manifest.Proof
	ready := !x.state.Moves() && x.state.Has.Volume == x.state.Source.Volume && x.state.Has.Sum != 0 && !x.state.Has.Void
	f := x.f
	f.mu.Lock()
	if f.proof.possible.IsZero() && !theirs.Time.IsZero() {
		f.proof.possible = x.server.Wall()
	}
	last := f.proof
	if ready {
		f.proof.found = nil
	}
	f.mu.Unlock()
	switch {
	case !ready:
		return nil
	case last.found != nil && last.found.began == x.state.Began && last.found.at.Seq <= x.state.Has.Seq:
		return x.actOn(ctx, last.found, &theirs)
	case theirs.Time.IsZero() || theirs.Differs() || uint64(x.state.Has.Seq) < theirs.Number || precedesBreak(&theirs, x.state):
		return nil
	}
	c := &comparer{Service: x.Service, f: f, v: x.v, a: *x.a, proofResult: proofResult{began: x.state.Began, against: theirs}}
	if !last.equal.isAgainst(&theirs) || time.Since(last.equal.ended) >= uploader.ProofEvery {
		c.offer(func(ctx context.Context) error { return c.compareContent(ctx, last.equal) })
	} else if doubted := x.doubtedCopy(&theirs, last.copies); doubted != nil {
		c.snapshot = doubted
		c.offer(c.compareCopy)
	}
	return x.forgetExpired(ctx)
}

// doubtedCopy returns a snapshot whose copy may be wrong, and can be compared with a trusted backup, or nil.
func (x *session) doubtedCopy(theirs *archive.Proof, proven map[int64]bool) *archive.Snapshot {
	for _, s := range x.source.Snapshots {
		if proven[s.Time.UnixNano()] || !needsComparison(s, proofOf(x.state).Differences, theirs) {
			continue
		}
		if have, there := x.find(s.Name); there && have.Time == s.Time.UnixNano() && IsCopy(x.state, have) && !x.isWrong(have) {
			return &s
		}
	}
	return nil
}

// needsComparison reports whether a difference at either site concerns a snapshot, and the archive's version of that
// snapshot can be trusted.
func needsComparison(s archive.Snapshot, own []client.Difference, theirs *archive.Proof) bool {
	concerns := func(list []client.Difference) bool {
		return archive.Doubt(list, s.Number, s.Number) != nil || slices.ContainsFunc(list, func(d client.Difference) bool { return d.Number == uint64(s.Number) })
	}
	if concerns(theirs.Differences) {
		return theirs.HasSnapshot(s)
	}
	return concerns(own) && (theirs.HasSnapshot(s) || s.Number >= theirs.Earliest)
}

// comparer is one step of the job that compares a standby.
type comparer struct {
	*Service
	f *follower
	v *volume.Volume
	a archive.Archive
	proofResult
}

// offer runs compare as the job's next step, unless the job is running or pausing.
func (c *comparer) offer(compare func(context.Context) error) {
	f := c.f
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.proofJob == nil {
		f.proofJob = c.server.Host().Jobs.Add(uploader.ProofJob("prove standby"), nil)
	}
	if f.proof.found != nil {
		return
	}
	f.proofJob.About(c.v.Name(), "")
	f.proofJob.Offer(0, func(ctx context.Context) error {
		c.a.Gate = c.server.Host().Pacer.NewGate(pacer.Drain)
		c.time = c.server.Wall().UTC()
		err := compare(ctx)
		c.ended = time.Now()
		f.mu.Lock()
		defer f.mu.Unlock()
		if err != nil {
			f.proof.failure = err.Error()
			return err
		}
		f.proof.failure = ""
		if c.irreplaceable != nil {
			f.proof.failure = fmt.Sprintf("the wrong copy of snapshot %s stays, because the archive cannot supply that snapshot: %v", c.snapshot.Name, c.irreplaceable)
		}
		f.proof.found = &c.proofResult
		c.Digests = nil // they are large, and no longer needed
		if len(c.Differing) > 0 {
			return uploader.ErrDiffers
		}
		return nil
	})
}

// compareContent compares the standby's present content. It asks the store only if the content equals neither what the
// source has proven nor what the comparison last, which may be nil, has proven.
func (c *comparer) compareContent(ctx context.Context, last *proofResult) error {
	m, err := c.beginMeasuring(ctx)
	if err != nil {
		return err
	}
	defer m.Close()
	measured, err := m.Finish(ctx)
	if err != nil {
		return err
	}
	measured.Seq = c.at.Seq // the archive counts in the source's numbers
	c.digest = measured.Digests.Total()
	if c.against.Matches(c.at, c.digest) {
		c.Comparison = new(archive.Comparison)
		return nil
	}
	if last.isAgainst(&c.against) && last.at == c.at && last.digest == c.digest {
		c.Comparison = new(*last.Comparison)
		return nil
	}
	// No base replaces a standby's partly written blocks, so all of them are compared once for each base. A source
	// leaves blocks unchecked only if its next base comes within a day.
	measured.Thorough = last == nil || last.against.Base != c.against.Base || c.against.UncheckedBytes == 0
	plan, err := restore.PlanProven(ctx, &c.a, &c.against, c.at)
	if err == nil {
		defer plan.PinIfSlow(ctx, c.pinner())()
		c.Comparison, err = plan.Compare(ctx, measured, false)
	}
	return err
}

// beginMeasuring fixes the standby's content between two rounds, and sets c.at to its position in the source.
func (c *comparer) beginMeasuring(ctx context.Context) (*uploader.Measuring, error) {
	ctx, cancel := context.WithTimeout(ctx, lateAfter)
	defer cancel()
	if clock.Take(ctx, c.f.lock) != nil {
		return nil, errMoving
	}
	defer func() { <-c.f.lock }()
	state := c.v.Standby()
	if state == nil || state.Phase != writers.Following || state.Moves() || state.Began != c.began {
		return nil, errMoving
	}
	if precedesBreak(&c.against, state) {
		return nil, archive.ErrUnproven
	}
	m, err := uploader.Of(c.v).Meter().Begin()
	if err != nil {
		return nil, err
	}
	if now := c.v.Standby(); m.Seq < state.Seq || now == nil || now.Seq != state.Seq { // another server has become the master
		m.Close()
		return nil, errMoving
	}
	c.at = state.Has.Pos()
	return m, nil
}

// compareCopy compares the standby's copy of c.snapshot.
func (c *comparer) compareCopy(ctx context.Context) error {
	s := *c.snapshot
	plan, err := restore.PlanSnapshot(ctx, &c.a, s)
	if err != nil {
		return err
	}
	defer plan.PinIfSlow(ctx, c.pinner())()
	src, err := c.v.PointInTime().LookBack(ctx, s.Name)
	if err != nil {
		return err
	}
	defer src.Close()
	if !src.Time.Equal(s.Time) {
		return fmt.Errorf("snapshot %s was replaced", s.Name)
	}
	c.Comparison, err = uploader.Of(c.v).Meter().CompareSnapshot(ctx, src, plan, s.Number, false)
	if err == nil && len(c.Differing) > 0 {
		plan.Gate = c.a.Gate
		_, c.irreplaceable = plan.ReadAll(ctx)
	}
	return err
}

func (c *comparer) pinner() archive.Pinner {
	return c.server.Uploader().Pinner(archive.Verifying, c.v.Name())
}

// forgetProof makes a comparison due, because the standby's content is about to be replaced.
func (f *follower) forgetProof() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.proof.equal = nil
}

// describeProof adds to p what only the standby's master knows, and returns why the standby needs attention, or "".
func (h *sourceProgress) describeProof(p *client.Proof, now time.Time) string {
	theirs := &h.proof.source
	p.Failure = h.proof.failure
	if theirs.Time.IsZero() && !h.unwritten {
		p.Failure = archive.ErrUnproven.Error()
	}
	p.Overdue = !theirs.Time.IsZero() && !h.proof.possible.IsZero() && min(now.Sub(h.proof.possible), now.Sub(p.Time)) > uploader.ProofOverdue
	return cmp.Or(h.sourceDifference(), wording.ProofTrouble(p, "the standby"))
}

// knownDifference returns why an activation would give wrong content, or "".
func (f *follower) knownDifference(state *writers.Standby) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if own := proofOf(state); own.Differs() {
		return wording.ProofTrouble(&own, "the standby")
	}
	return f.sourceDifference()
}

func (h *sourceProgress) sourceDifference() string {
	if !h.proof.source.Differs() {
		return ""
	}
	return wording.ProofTrouble(&h.proof.source, "the standby may be wrong, because its source's backup")
}
