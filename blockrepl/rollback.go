package blockrepl

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator, who wants the volume as it was. Does: takes another bookmark, whose record says so to
// all servers: from then on they let no client in. Goes to: rollback_state.go, where the master writes the old contents.

// rollbackLook is how often a command looks whether it is done.
const rollbackLook = 100 * time.Millisecond

// RollBack gives the volume the content back that it had at a bookmark, or says what that would change. While it
// is going back already, that ends where it is, and it goes there instead.
func (v *Volume) RollBack(ctx context.Context, q client.RollbackRequest) (r client.RollbackReport, err error) {
	view, err := v.ViewSoon(ctx)
	if err != nil {
		return r, err
	}
	refuse := func(text string, args ...any) (client.RollbackReport, error) {
		return r, fmt.Errorf("%w: "+text, append([]any{replica.ErrRefused}, args...)...)
	}
	if m := view.Config.Master(); m != v.s.opt.ID && !m.IsZero() {
		return r, &replica.ElsewhereError{Server: m}
	}
	if !view.Serving || v.past == nil {
		return refuse("volume %s has no master that serves it", v.Name())
	}
	r.Volume = v.Name()
	if m, err := client.ParseMoment(q.To, v.s.opt.Wall()); err == nil && m.Seq > v.commit.Load() {
		return r, fmt.Errorf("%w: volume %s has no number %d yet; its last one is %d", ErrBadRequest, v.Name(), m.Seq, v.commit.Load())
	}
	earlier := v.goesBack()
	if earlier != nil && q.Force && q.To != "" && v.isNow(q.To) { // no server can show either state any more
		if r.Done = !q.DryRun; r.Done {
			err = v.bookmark(ctx, earlier.End())
		}
		r.To = client.Bookmark{Name: strconv.FormatUint(v.commit.Load(), 10), Seq: v.commit.Load(), Time: v.s.opt.Wall().UTC(), SizeBytes: v.Size(), Servers: []string{}}
		return r, err
	}
	back, err := v.LookBack(ctx, q.To)
	if err != nil {
		return r, fmt.Errorf("%w: %w", ErrBadRequest, err)
	}
	defer back.Close()
	r.To, r.Records = back.Bookmark, v.commit.Load()-back.Seq
	if earlier != nil && uint64(earlier.To) == r.To.Seq { // somebody has asked for it, and perhaps heard no answer
		if r.Undo = earlier.Undo(); !q.DryRun {
			err = v.awaitBack(ctx, earlier.Name, &r)
		}
		return r, err
	}
	for x, err := range back.former().changed(ctx, v) {
		if err != nil {
			return r, err
		}
		r.Extents++
		r.Bytes += x.Len()
	}
	all, _ := v.AllBookmarks(ctx)
	r.Short = shortOf(all.RoomBytes, view.Config.InSync, r.Bytes)
	users, err := v.awaitUsers(ctx, q.Force)
	if err != nil {
		return r, err
	}
	if r.Attached = users.names(); q.DryRun {
		return r, nil
	}
	if !q.Force {
		if why := users.refusal(); why != "" {
			return refuse("%s", why)
		}
		if id, n := least(r.Short); id != "" {
			return refuse("server %s has room for %d MiB of what %s holds now, and up to %d MiB would be kept, to undo the rollback; free some on the disk of its journal; or, if clients may have to wait until there is room, add --force",
				id, n>>20, v.Name(), r.Bytes>>20)
		}
	}
	order := writers.Bookmark{Name: undoName(v.s.opt.Wall(), &all), Back: record.Seq(r.To.Seq)}
	if err := v.bookmark(ctx, order); err != nil {
		return r, err
	}
	if r.Undo = order.Name; earlier != nil {
		if r.Undo = earlier.Undo(); r.Undo == r.To.Name {
			r.Undo = ""
		}
		// For servers of a version that goes both ways, one after the other.
		if err := v.bookmark(ctx, earlier.End()); err != nil {
			return r, err
		}
	}
	return r, v.awaitBack(ctx, order.Name, &r)
}

// isNow reports whether at means the present.
func (v *Volume) isNow(at string) bool {
	now := v.s.opt.Wall()
	m, err := client.ParseMoment(at, now)
	return err == nil && m.Seq == 0 && !m.Time.Before(now)
}

// bookmark has one taken, ended or removed.
func (v *Volume) bookmark(ctx context.Context, b writers.Bookmark) error {
	_, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Bookmark{ID: id, Bookmark: b} })
	return err
}

// awaitBack waits until the volume has gone back from a bookmark, or cannot for now.
func (v *Volume) awaitBack(ctx context.Context, name string, r *client.RollbackReport) error {
	for !r.Done && clock.Sleep(ctx, rollbackLook) {
		b := v.goesBack()
		if b != nil && b.Name != name {
			return fmt.Errorf("%w: somebody else has %s go back to number %d instead", replica.ErrRefused, v.Name(), b.To)
		}
		r.Done = b == nil
		if lost := v.astray.Load(); !r.Done && lost != nil && lost.To == r.To.Seq {
			break // status says why
		}
	}
	return nil
}

// undoName is that of the bookmark by which a rollback can be undone: one that there is not yet.
func undoName(now time.Time, all *client.BookmarkList) string {
	name := "before-rollback-" + now.UTC().Format("20060102-150405")
	for i, try := 2, name; ; i++ {
		if !slices.ContainsFunc(all.Bookmarks, func(b client.Bookmark) bool { return b.Name == try }) {
			return try
		}
		try = fmt.Sprintf("%s-%d", name, i)
	}
}

// shortOf gives the servers in sync that cannot keep so many bytes, and how many they can. One that did not say is
// taken to have room.
func shortOf(room map[string]int64, inSync []roster.Server, bytes int64) map[string]int64 {
	short := map[string]int64{}
	for _, s := range inSync {
		if n, said := room[s.ID.String()]; said && n < bytes {
			short[s.ID.String()] = n
		}
	}
	return short
}

// least gives the server with the least room, "" where there is none.
func least(short map[string]int64) (id string, room int64) {
	for s, n := range short {
		if id == "" || n < room || n == room && s < id {
			id, room = s, n
		}
	}
	return id, room
}
