package resync

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: verify.go. Does: sends hash queries to the source and the voters, and waits for their answers.
// Goes to: their Answerers.

// side is another copy, with its latest answer.
type side struct {
	id    record.ServerID
	link  Transport        // nil: it cannot be asked
	asked ImageVersion     // of the local image, from before it was hashed
	m     *wire.ExtentData // nil: none yet, or outdated by a write
}

// covers reports whether the side's answer includes the block at off.
func (s *side) covers(off int64) bool {
	return s.m != nil && s.m.Offset <= off && off < s.m.Offset+s.m.Length
}

// patience is how often a query is sent, and how long each waits for its answer.
type patience struct {
	asks int
	each time.Duration
}

var (
	forSource = patience{verifyAsks, askAgain} // an overloaded peer drops queries
	forVoter  = patience{1, voteWait}
)

// Probe reports whether the peer at l answers hash queries. Only a master is certain to.
func (r *Verification) Probe(ctx context.Context, l Transport) bool {
	return r.ask(ctx, &side{id: l.Peer(), link: l}, 0, min(Block, r.Image.Size()), forVoter) == nil
}

// ask sends a range's hashes to s and stores the answer there.
func (r *Verification) ask(ctx context.Context, s *side, off, n int64, p patience) error {
	s.asked, s.m = r.Volume.ImageVersion(), nil
	hashes, err := r.Image.HashBlocks(nil, off, n, Block)
	if err != nil {
		return err
	}
	m, err := r.exchange(ctx, s.link, &wire.HashQuery{Epoch: r.Epoch, Offset: off, Block: Block, Length: n, Hashes: hashes}, p)
	if err != nil {
		return err
	}
	if m.Offset != off || m.Length != n {
		return fmt.Errorf("server %s answered for %d bytes at %d, asked were %d at %d", s.id, m.Length, m.Offset, n, off)
	}
	for i := range m.Chunks {
		if err := within(&m.Chunks[i], off, n); err != nil {
			return fmt.Errorf("server %s answered wrongly: %w", s.id, err)
		}
	}
	s.m = m
	return nil
}

// exchange gives q an ID, and sends it until the peer answers.
func (r *Verification) exchange(ctx context.Context, l Transport, q *wire.HashQuery, p patience) (*wire.ExtentData, error) {
	id, answer := r.Answers.Ask()
	defer r.Answers.Drop(id)
	q.ID = id
	for range p.asks {
		l.Send(r.Tag, q)
		if m, err := r.await(ctx, l, answer, p.each); m != nil || err != nil {
			return m, err
		}
	}
	return nil, fmt.Errorf("%w: server %s gave no answer for %v; its status and log may say why", replica.ErrTimeout, l.Peer(), time.Duration(p.asks)*p.each)
}

// outdated returns an error once the epoch has changed.
func (r *Verification) outdated() error {
	if now := r.Volume.Epoch(); now != r.Epoch {
		return fmt.Errorf("%w: epoch %v has ended, %v is followed now; verify against its master", replica.ErrRefused, r.Epoch, now)
	}
	return nil
}

// await waits for a response, and returns nil after limit. It polls the epoch, because a deposed master stops
// answering while its link stays up.
func (r *Verification) await(ctx context.Context, l Transport, answer <-chan *wire.ExtentData, limit time.Duration) (*wire.ExtentData, error) {
	again := time.NewTimer(limit)
	defer again.Stop()
	look := time.NewTicker(verifyPoll)
	defer look.Stop()
	for {
		if err := r.outdated(); err != nil {
			return nil, err
		}
		select {
		case m := <-answer:
			return m, nil
		case <-look.C:
		case <-again.C:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-l.Done():
			return nil, errors.New("the link to server " + l.Peer().String() + " was closed; try again")
		}
	}
}
