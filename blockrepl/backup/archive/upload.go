package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the committed part of the volume's journal. Does: finds where the archive ends and uploads the rest. Goes
// to: the store.
//
// The uploader has no durable state and does not coordinate with other servers: every round starts from the store's
// contents. Two concurrent senders store the same records, possibly split into different segments.

// Journal provides a volume's records on one server. An error from TimedPos or Records means that the server lacks the
// record.
type Journal interface {
	// Committed returns the last committed number.
	Committed() record.Seq
	// TimedPos returns the position and time of a record.
	TimedPos(seq record.Seq) (TimedPos, error)
	// Records returns a prefix of [from, to] of up to bytesMax bytes, but at least one record.
	Records(from, to record.Seq, bytesMax int64) ([]*record.Record, error)
	// Borrow is like Records, but fetches from peers. It returns ErrTrimmed if all of them lack the records.
	Borrow(ctx context.Context, from, to record.Seq, bytesMax int64) ([]*record.Record, error)
	// Epochs returns the epochs (periods of one master) in the journal, oldest first.
	Epochs() []Epoch
	// Common returns the last number on which the journal agrees with a history that ends at last. diverged
	// is set if both continue differently from there, rather than one being a prefix of the other.
	Common(epochs []Epoch, last record.Seq) (common record.Seq, diverged bool)
}

// ErrTrimmed means that no server has the records any longer.
var ErrTrimmed = errors.New("no server has these records any more, so they cannot be uploaded to the archive")

// Uploader sends a volume's records to its archive. Only End, Timeline, Agrees, Disowned and HeartbeatEntry are
// safe for concurrent use.
type Uploader struct {
	Archive *Archive
	Journal Journal
	// About returns the cluster, name, size, server and time for a new manifest, and the newest fills and break.
	About func() Manifest
	// ChangesSince, if set, returns the volume's own account of the changes after a record, up to what the image has
	// applied. Without it, a base reads the changes from the archive's records.
	ChangesSince func(record.Epoch, record.Seq) Changes
	// LastBreak, if set, returns the number of the newest record before which content may have changed without a record,
	// or zero. No base from before that number can be a parent.
	LastBreak func() record.Seq
	// Activation, if set, returns when the volume was activated as a standby, or nil if it is no activated standby.
	Activation func() *Activation
	// Masterless is set while no working master vouches for the journal's history. Send then changes nothing about a fork.
	Masterless bool
	// Overruled is the epoch through which the operator has given up all other branches; see roster.Roster.Overruled.
	Overruled record.Epoch
	// OnSegment, if set, is called in order for each log segment that Send has appended, with the size of its object.
	OnSegment func(segment LogSegment, bytes int64)

	lastStored atomic.Pointer[Manifest] // the last manifest that the store had; other goroutines may read it

	manifest *Manifest // reconciled with the stored segments; nil before the first Refresh
	stored   *Manifest // as stored; nil if the store has none
	object   []byte    // encoding of stored
	tag      string    // the store's tag for object
	untagged bool      // the store has a manifest that cannot be read, and so has no tag
	deadEnds DeadEnds
	examined DeadEnds            // the deadEnds at the last search for a fork
	revised  Abandonments        // the list that reviveOwn has last found correct
	bridged  map[record.Pos]bool // the starts of the timelines whose preceding gaps bridge has examined
	breaks   int                 // counts the timelines that were begun or truncated; a base in progress fails if it changes
	spent    record.Epoch        // the last Overruled for which a stored manifest has abandoned a branch
	quiet    quiet
	indexer  indexer
	sums     recordSums
	emptied  bool      // the volume has vanished from the store
	lacking  time.Time // start of the wait for an unreachable peer that may have missing records
	// smallUntil is the time until which no large log segment is sent, because the store has refused one.
	smallUntil time.Time
	split      atomic.Pointer[split] // nil unless the checksums have shown a fork before the archive's present end
	open       atomic.Pointer[Fork]  // see OpenFork
	suspects   atomic.Bool           // see SuspectFork

	mu       sync.Mutex      // guards the fields below
	timeline Timeline        // the archive's newest timeline; zero if foreign is set
	end      epochs.Position // the end of timeline
	foreign  bool            // the archive ends with a record that is not in this server's history
	seen     bool
	own      progress
	proof    Proof
}

const (
	// manifestEvery is how often a manifest is rewritten merely to advance its end, if the store may keep versions.
	// Some stores allow only 10,000 versions of an object.
	manifestEvery = 6 * time.Hour
	// manifestTries bounds the attempts to swap a manifest that other servers keep replacing.
	manifestTries = 4
	// lackingFor bounds the wait for an unreachable peer that may have missing records.
	lackingFor = 5 * time.Minute
)

// Refresh reads from the store where the archive ends. If it fails, an open fork is only suspected, so that the status shows
// the failure, and another server takes over.
func (u *Uploader) Refresh(ctx context.Context) error {
	err := u.refresh(ctx)
	if err != nil && u.OpenFork() != nil {
		u.SuspectFork()
		u.open.Store(nil)
	}
	return err
}

func (u *Uploader) refresh(ctx context.Context) error {
	object, tag, err := u.Archive.withoutCold().Store.Load(ctx, u.Archive.ManifestName(), objstore.ManifestBytes+1024)
	u.untagged = errors.Is(err, objstore.ErrCorrupt)
	var h *Manifest
	if err == nil && u.stored != nil && bytes.Equal(object, u.object) {
		h = u.manifest.clone() // includes the records sent since the manifest was written
	} else if err == nil {
		if h, err = u.Archive.openManifest(object); err == nil {
			u.stored = h.clone()
			u.lastStored.Store(u.stored)
		}
	}
	if errors.Is(err, objstore.ErrMissing) || errors.Is(err, objstore.ErrCorrupt) {
		u.stored = nil
		h, err = u.manifestFromNames(ctx)
	}
	if err == nil {
		err = u.bridge(ctx, h)
	}
	if err != nil {
		return err
	}
	if len(h.Timelines) > 0 && (u.stored == nil || u.Archive.Store.MayKeepVersions()) {
		if err := u.extend(ctx, h, len(h.Timelines)-1); err != nil {
			return err
		}
	}
	u.emptied = u.manifest != nil && len(u.manifest.Timelines) > 0 && len(h.Timelines) == 0
	u.object = object
	u.tag = tag
	u.take(h)
	return nil
}

// extend adds to h the log segments stored after the timeline with the given index.
func (u *Uploader) extend(ctx context.Context, h *Manifest, timeline int) error {
	segments, err := u.Archive.Segments(ctx, h.Timelines[timeline].To.Seq)
	if err != nil {
		return err
	}
	if u.deadEnds == nil {
		u.deadEnds = DeadEnds{}
	}
	return u.Archive.withoutCold().reconcile(ctx, h, segments, u.deadEnds)
}

func (u *Uploader) take(h *Manifest) {
	u.manifest = h
	u.AdoptProof(&h.Proof)
	if s := u.split.Load(); s != nil && (len(h.Timelines) == 0 || s.end != h.End().Pos) {
		u.split.Store(nil)
	}
	var timeline Timeline
	foreign := len(h.Timelines) > 0 && u.isForeign(h)
	if len(h.Timelines) > 0 && !foreign {
		timeline = h.Timelines[len(h.Timelines)-1]
	}
	if h.Forked {
		u.SuspectFork()
	} else if !foreign {
		u.open.Store(nil)
	}
	end := u.locate(timeline.To.Pos)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.seen = true
	u.timeline = timeline
	u.end = end
	u.foreign = foreign
	u.own.end = timeline.To.Seq
	u.own.head = u.stored.Digest()
}

// IsCurrent reports whether the manifest last read or written has the volume's present name.
func (u *Uploader) IsCurrent() bool { return u.stored != nil && u.stored.Name == u.About().Name }

// LacksManifest reports whether the last Refresh has found records or bases, but no manifest.
func (u *Uploader) LacksManifest() bool {
	return u.stored == nil && u.manifest != nil && len(u.manifest.Timelines) > 0
}

// End returns the last record known to be archived, which is zero if the archive is empty or ends in another history.
// It returns false before the first successful Refresh.
func (u *Uploader) End() (TimedPos, bool) {
	timeline, seen := u.Timeline()
	return timeline.To, seen
}

// Timelines returns all timelines as of the last Refresh. The caller must not change them.
func (u *Uploader) Timelines() []Timeline { return u.manifest.Timelines }

// Abandonments returns the abandoned positions as of the last Refresh. The caller must not change them.
func (u *Uploader) Abandonments() Abandonments { return u.manifest.Abandonments }

// Timeline is like End, but returns the whole newest timeline.
func (u *Uploader) Timeline() (Timeline, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.timeline, u.seen
}

// Newest returns the newest base on the newest timeline as of the last Refresh, or false if there is none.
func (u *Uploader) Newest(bases []BaseName) (newest BaseName, ok bool) {
	timeline, _ := u.Timeline()
	for _, b := range bases {
		if timeline.Contains(b) && !u.manifest.Abandonments.Has(b.At) && b.At.Seq >= newest.At.Seq {
			newest = b
			ok = true
		}
	}
	return newest, ok
}

// Send uploads the committed records that the archive lacks. Refresh must precede it. If Send had to skip or
// abandon records, gap explains why.
func (u *Uploader) Send(ctx context.Context) (gap string, err error) {
	for range manifestTries {
		if gap, err = u.send(ctx); errors.Is(err, ErrBreak) { // the next attempt begins a new timeline
			continue
		} else if !errors.Is(err, objstore.ErrExists) {
			return gap, err
		}
		if err := u.Refresh(ctx); err != nil { // another server replaced the manifest
			return "", err
		}
	}
	return "", fmt.Errorf("write the head of the archive (the volume's manifest): %w", ErrLocked)
}

func (u *Uploader) send(ctx context.Context) (gap string, err error) {
	h := u.manifest.clone()
	if h.Listed.IsZero() && len(h.Epochs) > 0 { // before join replaces the epochs
		h.Listed = h.Epochs[len(h.Epochs)-1].Epoch
	}
	if gap, err = u.join(ctx, h); err != nil {
		return "", err
	}
	overruled := false
	if !u.isForeign(h) {
		if overruled, err = u.settleFork(ctx, h); err != nil {
			return "", err
		}
	}
	to := u.Journal.Committed()
	if err := u.write(ctx, h); err != nil {
		return gap, err
	}
	if overruled {
		u.spent = u.Overruled
	}
	if !h.Forked { // a branch that its own side revives must again be quiet for the whole time
		u.quiet = quiet{}
	}
	if err := u.sendSegments(ctx, h, to); err != nil {
		return gap, err
	}
	u.indexer.storeAfter(ctx, u.Archive, indexAfterBytes)
	return gap, nil
}

// write stores h if the stored manifest is outdated.
func (u *Uploader) write(ctx context.Context, h *Manifest) error {
	about := u.About()
	epochs := u.Journal.Epochs()
	h.Cluster = about.Cluster
	h.Name = about.Name
	h.Size = about.Size
	h.Server = about.Server
	h.Written = about.Written
	if u.stored != nil {
		h.Written = nextWritten(u.stored.Written, h.Written)
	}
	// Replace the manifest's epochs by the journal's, unless the journal lags and knows only older ones.
	if n := len(h.Epochs); n == 0 || len(epochs) > 0 && !epochs[len(epochs)-1].Epoch.Less(h.Epochs[n-1].Epoch) {
		h.Epochs = epochs
	}
	h.noteFills(about.Fills)
	if lags := u.Journal.Committed() < h.Break && h.Break <= h.End().Seq; !lags {
		h.Break = about.Break
	}
	h.Proof = *u.Proof()
	if u.stored != nil && !u.outdated(h) {
		return nil
	}
	return u.store(ctx, h)
}

func (u *Uploader) store(ctx context.Context, h *Manifest) error {
	object, err := u.Archive.SealManifest(h)
	if err != nil {
		return err
	}
	if u.untagged { // Refresh then reads the tag
		return cmp.Or(u.Archive.Store.Put(ctx, u.Archive.ManifestName(), object, false), objstore.ErrExists)
	}
	tag, err := u.Archive.Store.Swap(ctx, u.Archive.ManifestName(), object, u.tag)
	if err != nil {
		return err
	}
	u.object = object
	u.stored = h.clone()
	u.lastStored.Store(u.stored)
	u.tag = tag
	u.take(h.clone())
	return nil
}

// outdated reports whether h must replace the stored manifest. A new end alone is not urgent, because the names of the
// log segments record it too.
func (u *Uploader) outdated(h *Manifest) bool {
	s := u.stored
	last := len(h.Timelines) - 1
	if s.Cluster != h.Cluster || s.Name != h.Name || s.Size != h.Size || !slices.Equal(s.Fills, h.Fills) || s.Proof.Serial != h.Proof.Serial || s.Break != h.Break || s.Forked != h.Forked ||
		!slices.Equal(s.Epochs, h.Epochs) || !slices.Equal(s.Abandonments, h.Abandonments) || len(s.Timelines) != len(h.Timelines) ||
		!slices.Equal(s.Timelines[:last], h.Timelines[:last]) || s.Timelines[last].From != h.Timelines[last].From {
		return true
	}
	return s.End() != h.End() && (!u.Archive.Store.MayKeepVersions() || h.Written.Sub(s.Written).Abs() >= manifestEvery)
}

// join adjusts h so that the journal continues its newest timeline. If the next records are gone, join starts a new
// timeline and returns the reason.
func (u *Uploader) join(ctx context.Context, h *Manifest) (gap string, err error) {
	now := u.Journal.Committed()
	if len(h.Timelines) == 0 {
		if u.emptied {
			gap = "what the archive had of the volume is gone"
		}
		return gap, u.begin(h, now)
	}
	if !u.Masterless {
		u.reviveOwn(h)
	}
	// A former master may have stored records that h lacks. Unless they are abandoned now, they look like a fork.
	if !u.hasLaterEpoch(h) && !u.disowns(h.End().Pos) && u.continues(h, now, u.Journal.Records) {
		u.lacking = time.Time{}
		return "", nil
	}
	if err := u.extend(ctx, h, 0); err != nil { // the manifest may lag behind the segments
		return "", err
	}
	if common, diverged, err := u.findSplit(ctx, h); err != nil {
		return "", err
	} else if diverged {
		gap = fmt.Sprintf("the volume went back to record number %d, and the archive had %d", common, h.End().Seq)
		if err := u.leaveBranch(ctx, h, common); err != nil {
			return "", err
		}
		u.breaks++
		h.Epochs = u.Journal.Epochs()
		if len(h.Timelines) == 0 {
			return gap, u.begin(h, now)
		}
		if err := u.extend(ctx, h, len(h.Timelines)-1); err != nil { // a delayed write may have restored an old manifest
			return "", err
		}
	}
	if u.continues(h, now, u.Journal.Records) {
		u.lacking = time.Time{}
		return gap, nil
	}
	if _, err := u.Journal.Records(h.End().Seq+1, h.End().Seq+1, 0); errors.Is(err, ErrBreak) {
		return fmt.Sprintf("the operator has accepted another image at record number %d", h.End().Seq+1), u.begin(h, now)
	}
	var asked error
	if u.continues(h, now, func(from, to record.Seq, bytesMax int64) (recs []*record.Record, err error) {
		recs, asked = u.Journal.Borrow(ctx, from, to, bytesMax)
		return recs, asked
	}) {
		u.lacking = time.Time{}
		return gap, nil
	}
	if err := u.maySkip(asked); err != nil {
		return "", err
	}
	return fmt.Sprintf("records from number %d on were not kept in the journal until the archive had them", h.End().Seq+1), u.begin(h, now)
}

// diverged reports whether the archive and the journal conflict, and returns their last common number.
func (u *Uploader) diverged(h *Manifest) (common record.Seq, diverged bool) {
	end := h.End()
	if at, err := u.Journal.TimedPos(end.Seq); err == nil && at.Pos == end.Pos {
		return end.Seq, false
	}
	if s := u.knownSplit(); s != nil && s.end == end.Pos {
		return s.common, true
	}
	return u.Journal.Common(h.Epochs, end.Seq)
}

// continues reports whether the newest timeline is up to date, or get can supply its next record.
func (u *Uploader) continues(h *Manifest, now record.Seq, get func(from, to record.Seq, bytesMax int64) ([]*record.Record, error)) bool {
	if _, diverged := u.diverged(h); diverged {
		return false
	}
	end := h.End()
	if end.Seq >= now { // another server has already uploaded these records
		return true
	}
	recs, err := get(end.Seq+1, end.Seq+1, 0)
	return err == nil && recs[0].Seq == end.Seq+1 && recs[0].Prev == end.Sum
}

// maySkip returns nil if the archive may skip records that this server lacks. That is so if no peer has them, or if the
// peers that may have them were unreachable for lackingFor. asked is the error of asking the peers.
func (u *Uploader) maySkip(asked error) error {
	if asked == nil || errors.Is(asked, ErrTrimmed) {
		return nil
	}
	if u.lacking.IsZero() {
		u.lacking = time.Now()
	}
	if time.Since(u.lacking) >= lackingFor {
		return nil
	}
	return fmt.Errorf("this server lacks records that the archive needs: %w", asked)
}

func (u *Uploader) begin(h *Manifest, now record.Seq) error {
	at, err := u.Journal.TimedPos(now)
	if err != nil {
		return fmt.Errorf("begin the archive at number %d: %w", now, err)
	}
	h.Begin(at)
	u.lacking = time.Time{}
	u.breaks++
	return nil
}

// cut removes the records after last from h, because they no longer belong to the volume's history.
func (a *Archive) cut(ctx context.Context, h *Manifest, last record.Seq) error {
	h.Fills = slices.DeleteFunc(h.Fills, func(s writers.Span) bool { return s.Ended > last })
	for len(h.Timelines) > 0 && h.Timelines[len(h.Timelines)-1].From.Seq > last {
		h.Timelines = h.Timelines[:len(h.Timelines)-1]
	}
	if len(h.Timelines) == 0 {
		return nil
	}
	timeline := &h.Timelines[len(h.Timelines)-1]
	if timeline.To.Seq <= last {
		return nil
	}
	segments, err := a.Segments(ctx, timeline.From.Seq)
	if err != nil {
		return err
	}
	end := timeline.From
	for _, p := range NewChains(segments).To(timeline.To.Pos, timeline.From.Seq) {
		if p.To.Seq <= last {
			end = TimedPos{p.To, p.Time}
			continue
		}
		if p.From.Seq >= last {
			break
		}
		recs, err := a.Records(ctx, p)
		if IsDamage(err) { // end the timeline before this segment
			break
		}
		if err != nil {
			return err
		}
		recs = recs[:last-p.From.Seq]
		if p, err = a.PutRecords(ctx, p.From, recs); err != nil {
			return err
		}
		end = TimedPos{p.To, p.Time}
		break
	}
	timeline.To = end
	return nil
}

// UnlockedUpload returns an ErrUnlocked if an object of the volume was uploaded through a.Store without its lock, and no
// Retainer has locked it since. It does not contact the store.
func (a *Archive) UnlockedUpload() error { return objstore.UnlockedIn(a.Store).Of(a.Volume).Cause }
