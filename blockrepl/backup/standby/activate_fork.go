package standby

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// Comes from: an activation, after its last catching up. Does: checks that the standby's state lies on its source's only
// branch (rule F4). Goes to: the activation's refusal.

const whyForked = "the archive has two branches of the source, and the standby follows only one"

// doubtBranch returns why the standby may be on another branch than its source's clients, or "". x is nil if the
// activation has not read the archive. A store that does not answer within answerWait holds up no activation.
func (f *follower) doubtBranch(ctx context.Context, state *writers.Standby, x *session) string {
	if state.Phase != writers.Following || state.Has.Volume != state.Source.Volume {
		return ""
	}
	if x != nil && x.source.Manifest != nil {
		ctx, cancel := context.WithTimeout(ctx, answerWait)
		defer cancel()
		doubt, err := x.searchBranches(ctx, state.Has)
		if err == nil {
			return doubt
		}
		x.server.Logger().Warn("the activation cannot search the archive for another branch", "volume", x.v.Name(), "err", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.forked:
		return whyForked
	case errors.Is(f.failure, archive.ErrUnplaced):
		return archive.ErrUnplaced.Error()
	}
	return ""
}

// searchBranches is doubtBranch by the archive.
func (x *session) searchBranches(ctx context.Context, has writers.Moment) (doubt string, _ error) {
	h := x.source.Manifest
	switch abandoned, err := x.a.HasAbandoned(ctx, h, has); {
	case abandoned, h.Abandoned(has.Epoch, has.Seq):
		return "the standby has writes that its source has abandoned, and lacks the source's later ones", nil
	case errors.Is(err, archive.ErrUnplaced):
		return err.Error(), nil
	case err != nil:
		return "", err
	}
	fork, err := x.a.FindFork(ctx)
	if fork == nil {
		return "", err
	}
	return fork.Error(), nil
}
