package standby

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// Comes from: an activation, after its last catching up. Does: looks for signs that the standby's state is outside its
// source's present history. Goes to: the activation's warning.
//
// A sign suffices here, whereas abandon.go needs proof, because it overwrites what may be the last copy of those writes.

const whyForgotten = "the standby may have writes that its source has given up or forgotten, and lack the source's later ones: "

// doubtHistory returns why the standby's state may be outside its source's present history, or "". x is nil if the
// activation has not read the archive.
func (f *follower) doubtHistory(ctx context.Context, state *writers.Standby, x *session) string {
	if state.Phase != writers.Following || state.Has.Volume != state.Source.Volume {
		return ""
	}
	f.mu.Lock()
	sign := signOfForgetting(state.Has, f.news)
	f.mu.Unlock()
	if sign == "" && x != nil {
		sign = x.storedSignOfForgetting(ctx, state.Has)
	}
	if sign == "" {
		return ""
	}
	return whyForgotten + sign
}

// signOfForgetting returns how the standby's position or the heartbeats contradict the state has, or "". A lower number
// is no sign, even with a later time, because heartbeats lag behind uploads, and the servers' clocks may differ.
func signOfForgetting(has writers.Moment, news archive.News) string {
	switch {
	case has.Void:
		return "the source's records no longer continue this state"
	case slices.Contains(news.Lacks, has.Sum):
		return fmt.Sprintf("the source's master has reported that it does not have this state's record, number %d", has.Seq)
	}
	return ""
}

// storedSignOfForgetting returns how the manifest or the log segments contradict the state has, or "". It gives up after
// answerWait, because a slow store must not hold up an activation.
func (x *session) storedSignOfForgetting(ctx context.Context, has writers.Moment) string {
	h := x.source.Manifest
	if h == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	const livesBelow = true // assumed, because the source may have died before a BelowWatch could confirm it
	if abandoned, err := x.a.HasAbandoned(ctx, h, has, livesBelow); abandoned || err != nil || h.Abandoned(has.Epoch, has.Seq) {
		return fmt.Sprintf("the source has abandoned a history that reached record number %d", has.Seq)
	}
	rival, err := x.a.LivingRival(ctx, h, has.Pos())
	if err != nil {
		x.server.Logger().Warn("the activation cannot search the archive for a second history", "volume", x.v.Name(), "err", err)
	}
	if rival == nil {
		return ""
	}
	return x.a.TwoHistories(rival)
}
