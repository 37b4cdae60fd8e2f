package uploader

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Comes from: audits. Does: notices a base (full backup) that no server has made, and keeps such findings for the
// status. Goes to: status.go.
//
// A forged base can be well-formed, so reading it shows nothing. But each server knows for how long it has not been making
// a base. If a base appears or changes between two audits, and no server was making one meanwhile, somebody else has stored
// it. If a server cannot tell, as after its restart, nothing is reported.

const (
	// tamperingShown is how long the status reports a finding, although a new base may have repaired the newest state.
	tamperingShown = 7 * 24 * time.Hour
	// storeDelayMax is how long after a server's request a base may still appear in the store's listings.
	storeDelayMax = 15 * time.Minute
)

// baseWatch is what the last audit has seen of the volume's bases.
type baseWatch struct {
	time    time.Time      // zero before the first audit
	roster  *roster.Roster // at that time
	known   map[archive.BaseName]bool
	newest  archive.BaseName
	content archive.Sum // of newest
}

// update notes the listed bases and the content that w has, and returns a base that has appeared or changed since the last
// call. It remembers a base that is missing from a listing, unless pruning explains that.
func (b *baseWatch) update(listed []archive.BaseName, w *archive.Watch) (changed archive.BaseName, found bool) {
	if b.known == nil {
		b.known = map[archive.BaseName]bool{}
	}
	for _, name := range listed {
		if !b.known[name] {
			changed = name
			found = true
		}
		b.known[name] = true
	}
	maps.DeleteFunc(b.known, func(name archive.BaseName, _ bool) bool { return len(listed) > 0 && name.At.Seq < listed[0].At.Seq })
	if w.Base == b.newest && w.Content != b.content {
		changed = w.Base
		found = true
	}
	b.newest = w.Base
	b.content = w.Content
	return changed, found
}

// watchBases reports a base that has appeared or changed since the last audit, although no server has made one.
func (a *Archiver) watchBases(ctx context.Context, listed []archive.BaseName, now time.Time) {
	b := &a.watchedBases
	last := b.time
	earlier := b.roster
	b.time = now
	b.roster = a.v.Roster()
	name, changed := b.update(listed, &a.watch)
	// With another roster, a server that has left the volume since may have made the base.
	if !changed || last.IsZero() || earlier == nil || b.roster == nil || earlier.Compare(b.roster) != 0 {
		return
	}
	if !a.mayHaveMadeBase(ctx, b.roster, last) {
		a.noteTampering(fmt.Sprintf("no server has made the base (full backup) of number %d, which may be forged", name.At.Seq))
	}
}

// mayHaveMadeBase reports whether a server with a copy may have stored a base that a listing at the time since lacked.
func (a *Archiver) mayHaveMadeBase(ctx context.Context, r *roster.Roster, since time.Time) bool {
	mayHave := func(p Progress) bool { return p.NoBaseFor < time.Since(since)+storeDelayMax }
	if mayHave(a.progress()) {
		return true
	}
	return slices.ContainsFunc(r.Members, func(m roster.Member) bool {
		if m.ID == a.host.Self || m.Role == roster.Witness {
			return false
		}
		p, err := a.host.Service.cluster.AskProgress(ctx, m.ID, ProgressRequest{Volume: a.v.UUID()})
		return err != nil || mayHave(p)
	})
}

// noteTampering logs a finding, and has the status report it. The first finding stays, because it is closest to the theft.
func (a *Archiver) noteTampering(what string) {
	a.v.Warn("somebody may have tampered with the archive", "archive", a.o.Store.String(), "finding", what)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.tamperingLocked() == "" {
		a.tampering = fmt.Sprintf("somebody may have tampered with the backups before %s: %s; see docs/backup/thieves.md", client.FormatTime(a.host.Wall()), what)
	}
	a.tamperingUntil = time.Now().Add(tamperingShown)
}

// tamperingLocked returns the finding that the status reports, or "".
func (a *Archiver) tamperingLocked() string {
	if time.Now().Before(a.tamperingUntil) {
		return a.tampering
	}
	return ""
}
