package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pending"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the resize command. Does: checks that every server's image can grow to the new size. Goes to: the state
// machine, which makes the resize a numbered record.
//
// That record cannot be undone, and is replayed at every start, so a mistyped size could fail all servers permanently.
// Changes between the check and the record are not detected.

// linkPoll is the interval at which a resize checks whether the silent servers have been excluded.
const linkPoll = 10 * time.Millisecond

// sizing holds the size queries in flight.
type sizing struct {
	busy    atomic.Bool // a peer's query is being served
	answers pending.Answers[*wire.SizeAnswer]
}

// SizeAnswer reports whether a server's image can grow to a size.
type SizeAnswer struct {
	wire.SizeAnswer
	Server record.ServerID
	// Absent is set if the server did not answer, and the volume can grow without it. The server's image grows when it
	// returns.
	Absent bool
	Silent bool // it could not be asked, or did not answer
}

// AskSize asks this server, and then all other copies in parallel, whether their images can grow to size. A peer that
// does not answer within peer_timeout counts as uncertain.
func (v *Volume) AskSize(ctx context.Context, size int64) ([]SizeAnswer, error) {
	answers := []SizeAnswer{{SizeAnswer: v.CanGrow(size), Server: v.host.ID}}
	status, err := v.statusAfterExclusions(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, v.host.PeerTimeout)
	defer cancel()
	ask := func(ctx context.Context, id record.ServerID) (SizeAnswer, error) {
		return v.askSizeOf(ctx, &status, id, size), nil
	}
	for _, r := range relay.AskAll(ctx, roster.Without(status.Config.Copies(), v.host.ID), ask) {
		answers = append(answers, r.Answer)
	}
	return answers, nil
}

// statusAfterExclusions returns the volume's status. It first waits a few peer timeouts at most for in-sync servers
// without a link to be excluded, unless on_degraded is suspend. The wait costs nothing, because a resize would have to
// wait as long for its commit.
func (v *Volume) statusAfterExclusions(ctx context.Context) (replica.Status, error) {
	unlinked := func(s roster.Server) bool { return s.ID != v.host.ID && v.host.Links.To(s.ID) == nil }
	for began := v.host.Clock(); ; {
		status, err := v.StatusSoon(ctx)
		if err != nil || status.Config.OnDegraded == roster.Suspend || !slices.ContainsFunc(status.Config.InSync, unlinked) ||
			v.host.Clock().Sub(began) > exclusionTimeouts*v.host.PeerTimeout || !clock.Sleep(ctx, linkPoll) {
			return status, err
		}
	}
}

// exclusionTimeouts bounds the wait in statusAfterExclusions, in peer timeouts. It is long enough for a takeover.
const exclusionTimeouts = 3

// growsWithout reports whether the volume may grow although a member does not answer: writes do not wait for that
// member, and a majority runs. It is false if the image is a device, because a device does not grow by itself, so only
// the operator can vouch for an absent one.
func (v *Volume) growsWithout(status *replica.Status, id record.ServerID) bool {
	var silent []record.ServerID
	for _, m := range status.Config.Members {
		if m.ID == id || m.ID != v.host.ID && v.host.Links.To(m.ID) == nil {
			silent = append(silent, m.ID)
		}
	}
	return !status.Config.HasInSync(id) && roster.CanFound(status.Config.Members, silent) && !disks.IsDevice(v.opt.Image)
}

// askSizeOf asks one member whether its image can grow to size, and waits for the answer. If this server is a slave
// without a link to a member that the volume needs, the answer refers the operator to the master, which may have a
// link. The force option does not override that.
func (v *Volume) askSizeOf(ctx context.Context, status *replica.Status, id record.ServerID, size int64) SizeAnswer {
	absent := v.growsWithout(status, id)
	unknown := func(why string) SizeAnswer {
		return SizeAnswer{wire.SizeAnswer{Force: true, Reason: why}, id, absent, true}
	}
	l := v.host.Links.To(id)
	switch {
	case l == nil && status.Role != wire.RoleMaster && !absent:
		return SizeAnswer{wire.SizeAnswer{Reason: fmt.Sprintf("there is no link to that server from here, ask the master %v", status.Config.Master())}, id, false, true}
	case l == nil:
		return unknown("there is no link to that server, bring it back")
	}
	n, answer := v.sizing.answers.Ask()
	l.Send(v.tag, &wire.SizeQuery{ID: n, Size: size})
	defer v.sizing.answers.Drop(n)
	select {
	case m := <-answer:
		return SizeAnswer{*m, id, false, false}
	case <-l.Done():
		return unknown("the link to that server was closed, try again")
	case <-ctx.Done():
		return unknown(fmt.Sprintf("that server did not answer within %v, look at its status", v.host.PeerTimeout))
	}
}

// answerSizeQuery answers a peer's query whether the local image can grow. It uses a goroutine, so that the disk cannot block
// the link, and turns away a second query meanwhile.
func (v *Volume) answerSizeQuery(l resync.Transport, m *wire.SizeQuery) {
	if !v.sizing.busy.CompareAndSwap(false, true) {
		l.Send(v.tag, &wire.SizeAnswer{ID: m.ID, Force: true, Reason: "that server's image is being examined for another resize, try again"})
		return
	}
	v.jobs.Go(func(context.Context) {
		a := v.CanGrow(m.Size)
		a.ID = m.ID
		v.sizing.busy.Store(false)
		l.Send(v.tag, &a)
	})
}

// CanGrow reports whether the local image can grow to size.
func (v *Volume) CanGrow(size int64) wire.SizeAnswer {
	if size <= v.published.size.Load() || v.witness || v.votesOnly() && v.fault.onlyImage() {
		return wire.SizeAnswer{OK: true}
	}
	if v.Image == nil {
		return wire.SizeAnswer{Force: true, Reason: v.closed().Error()}
	}
	missing, err := v.Image.TryResize(size)
	switch {
	case err != nil:
		return wire.SizeAnswer{Force: !errors.Is(err, image.ErrSize), Reason: err.Error()}
	case missing > 0:
		return wire.SizeAnswer{Force: true, Reason: fmt.Sprintf("the file system of image %s lacks %d MiB to take all of it", v.Image.Path(), missing>>20+1)}
	}
	return wire.SizeAnswer{OK: true}
}

// resizeImage resizes the image and shows progress. Zeroing the new part of a device may take minutes and blocks the
// applier, because later records may write there. The zeroing cannot start earlier, because the volume does not own
// those bytes until the resize has its record.
func (v *Volume) resizeImage(size int64) error {
	progress, end := v.growing()
	defer end()
	return v.Image.Resize(size, progress)
}

// growing returns the callbacks with which a resize shows its zeroing of the new bytes in the status. Nothing is shown
// before the first call of progress.
func (v *Volume) growing() (progress func(done, total int64), end func()) {
	var w *jobs.Job
	progress = func(done, total int64) {
		if w == nil {
			w = v.BeginWork("resize", total)
		}
		w.Reach(done)
	}
	return progress, func() {
		if w != nil {
			w.End()
		}
	}
}
