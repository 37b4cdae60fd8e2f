package scrub

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator's verify, and planned moves. Does: scrubs all copies now. Goes to: the report.

// VerifyOptions holds the options of a scrub that the operator requests.
type VerifyOptions struct {
	Choice repair.Choice
	Reach  func(off int64) // is called with the offset that the scrub has reached
}

// Verify scrubs all copies now, at a higher I/O priority than a scheduled scrub. The caller adds the volume's name and
// the advice to the report.
func (s *Scrubber) Verify(ctx context.Context, o VerifyOptions) (client.VerifyReport, error) {
	ctx, cancel := s.within(ctx)
	defer cancel()
	show := func(off int64) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.background.verified = off
	}
	defer show(0)
	p := s.newPass()
	p.hurry, p.choice = true, o.Choice
	p.progress = func(off int64) error {
		show(off)
		o.Reach(off)
		return nil
	}
	if err := p.run(ctx, 0); err != nil {
		return client.VerifyReport{}, err
	}
	s.mu.Lock()
	s.vettedAt = time.Now()
	s.mu.Unlock()
	_ = s.declare(ctx) // at once, so that a `backup wait` after the scrub waits for the repairs; Tick retries a failure
	return p.report(), nil
}

func (p *pass) report() client.VerifyReport {
	r := client.VerifyReport{Server: p.self.String(), Source: p.v.Position().Epoch.Server.String(), ComparedBytes: p.img.Size(), Left: p.dispute.finding()}
	different := p.dispute.Undecided
	r.DifferentBytes = different.Bytes()
	for _, c := range slices.SortedFunc(slices.Values(p.copies), func(a, b *voter) int { return a.id.Compare(b.id) }) {
		line := client.VerifiedCopy{Server: c.id.String(), WrongBytes: c.wrong.bytes, Wrong: listOf(c.wrong.first), RepairedBytes: c.repaired.bytes, LostBytes: c.lost.bytes}
		if c.out != nil {
			line.Skipped = c.out.Error()
		}
		r.Copies, different = append(r.Copies, line), different.With(c.wrong.first...)
		r.DifferentBytes += c.wrong.bytes
		r.RepairedBytes += c.repaired.bytes
	}
	r.Different = listOf(different)
	r.Repaired = r.DifferentBytes > 0 && r.RepairedBytes == r.DifferentBytes
	return r
}

// Vetted reports whether this copy may be the source of a planned move. If it has blocks without checksums, a recent
// scrub must have compared them with the other copies, including the one that is leaving. If none has, Vetted starts
// such a scrub.
func (s *Scrubber) Vetted() bool {
	if s.img == nil || !s.lacksSums() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.vettedAt.IsZero() && time.Since(s.vettedAt) < vettedFor {
		return true
	}
	s.vetting.Offer(0, nil)
	return false
}

func (s *Scrubber) vet(ctx context.Context) error {
	r, err := s.Verify(ctx, VerifyOptions{Reach: func(off int64) { s.vetting.Measure(off, s.img.Size()) }})
	if err != nil && s.ctx.Err() == nil {
		s.log.Warn("the scrub before a move failed", "err", err)
	}
	inSync := s.v.Position().Roster.HasInSync
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(r.Copies, func(c client.VerifiedCopy) bool {
		return c.Skipped != "" && inSync(record.MustServerID(c.Server))
	}) {
		s.vettedAt = time.Time{}
	}
	return err
}

func (s *Scrubber) isAccepting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.accepting > 0
}

// Accept makes changes that were made directly to the image file part of the volume. It passes each block that differs
// from its checksum to write, which must write it like a client and return once it is applied. So the change reaches
// all copies and the archive like any other, and snapshots keep the earlier content.
func (s *Scrubber) Accept(ctx context.Context, write func(p []byte, off int64) error) (bytes int64, err error) {
	ctx, cancel := s.within(ctx)
	defer cancel()
	accepting := func(n int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.accepting += n
	}
	accepting(1)
	defer accepting(-1)
	buf := make([]byte, pieceBytes)
	for off := int64(0); ctx.Err() == nil; {
		next, err := s.nextData(off)
		if err != nil {
			return bytes, err
		}
		x := nextWindow(off, s.img.Size(), []record.Extent{next})
		x.Hi = min(x.Hi, x.Lo+pieceBytes)
		if x.Len() == 0 {
			return bytes, nil
		}
		conditions, err := s.inspect(buf[:x.Len()], x.Lo, true)
		if err != nil {
			return bytes, err
		}
		var changed repair.Set
		for i, c := range conditions {
			if c == repair.Wrong {
				changed.Append(blockOf(x, i))
			}
		}
		for _, b := range changed {
			if err := write(part(buf, x, b), b.Lo); err != nil {
				return bytes, fmt.Errorf("write %s: %w", b, err)
			}
		}
		off = x.Hi
		bytes += changed.Bytes()
	}
	return bytes, ctx.Err()
}
