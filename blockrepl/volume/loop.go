package volume

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the inbox, which collects client requests, peer messages and disk completions.
// Does: feeds them to the state machine and executes its effects. Only the journal can block the
// loop, when its disk falls behind.
// Goes to: the journal writer, the links, the applier and the clients.

// runLoop is the volume's event loop. It feeds all events to the state machine, one batch (a round) at a time.
//
// Rejected: running a round in whichever goroutine has the input. A hung volume would block a link that others share,
// and README.md shows how little that would gain.
func (v *Volume) runLoop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	defer v.setAwake(false)
	for armed := replica.Time(0); ; {
		select {
		case <-v.in.wake:
		case <-timer.C:
			armed = 0
		}
		v.round()
		if v.in.drained() {
			return
		}
		if v.rep.Quiescent() {
			timer.Stop()
			armed = 0
		} else if armed != v.nextTick { // reset only on a change, because a Reset may wake another thread
			armed = v.nextTick
			timer.Reset(max(0, armed.Sub(v.host.Clock())))
		}
	}
}

// round feeds one batch from the inbox to the state machine and executes the effects.
func (v *Volume) round() {
	t := v.in.take()
	defer v.in.done(t)
	now := v.host.Clock()
	// Read the wall clock only if the round may create a record, or a tick is due. If another round numbers a write
	// that was held back, the record's time is still later than that write's arrival, and at most a tick old.
	if !t.onlyReplicates() || now >= v.nextTick {
		v.rep.SetWall(v.host.Wall().UnixNano())
	}
	// Process disk completions first, because this round's events may truncate or reset the journal, and so change
	// which records their numbers refer to.
	if t.stored > 0 {
		v.times.Stored(v.host.ID, t.stored, now)
		v.step(now, replica.Stored{ID: t.stored})
	}
	if t.applied > 0 {
		v.step(now, replica.Applied{Seq: t.applied, Missed: t.missed})
	}
	if t.synced > 0 {
		v.step(now, replica.ImageSynced{Seq: t.synced, Image: t.image})
	}
	if v.roundAt != 0 && now.Sub(v.roundAt) > v.host.PeerTimeout/2 {
		v.dropClosed(now)
	}
	v.roundAt = now
	for _, ev := range t.events {
		v.step(now, ev)
	}
	if subs := v.clients.admit(v.subs[:0], t.ops); len(subs) > 0 {
		v.step(now, replica.Submit{Ops: subs})
		clear(subs)
		v.subs = subs
	}
	if id := v.clients.round(t.reads); id != 0 {
		v.step(now, replica.Read{ID: id})
	}
	if now >= v.nextTick {
		v.nextTick = now.Add(v.tickAfter(now))
		v.step(now, replica.Tick{Read: v.published.read.Swap(false)})
	}
	for _, f := range t.calls {
		f()
	}
	v.retry()
	v.endBatch()
}

// tickAfter returns the time until the next Tick. The volumes of a server tick together, so that the server wakes once
// for all of them, and their heartbeats share one write to the network.
func (v *Volume) tickAfter(now replica.Time) time.Duration {
	every := v.host.PeerTimeout / 8
	if len(v.host.All()) == 1 {
		return every
	}
	return clock.AtLeast(now.Sub(v.host.Began), every)
}

// admit appends to dst the operations whose connections are still open. It checks each socket once per round:
// a server that wakes from a long pause must not number writes that its clients have abandoned.
func (cs *clients) admit(dst []*replica.Op, ops []*op) []*replica.Op {
	if len(ops) == 0 {
		return dst
	}
	cs.batch++
	for _, o := range ops {
		c := o.conn
		if c.asked != cs.batch {
			c.asked = cs.batch
			if c.info.Gone() {
				c.abandon(ErrAborted)
			}
		}
		if !c.ended() {
			if o.imageGen != cs.v.imageGen.Load() {
				o.ZeroAt = 0 // the range may no longer be a hole: the image was replaced since the check
			}
			dst = append(dst, &o.Op)
		}
	}
	return dst
}

// dropClosed drops the connections that clients closed while the loop was paused by a stopped process or a hung disk.
// Those clients may have resent their writes elsewhere and overwritten the same blocks since. So their writes that are
// still queued here must be discarded before any other event.
func (v *Volume) dropClosed(now replica.Time) {
	for _, c := range v.clients.list() {
		if !c.readOnly && c.info.Gone() {
			v.step(now, replica.Gone{Conn: c.id, Broken: !c.left.Load()})
			c.abandon(ErrAborted)
		}
	}
}

// step feeds one event to the state machine. Effects are normally batched. A truncation (cut) or reset of the journal
// is executed immediately, after all earlier effects, because it changes which records the numbers refer to.
func (v *Volume) step(now replica.Time, ev replica.Event) {
	if m, ok := ev.(replica.Received); ok {
		v.times.Received(m, now)
		if _, join := m.Msg.(*wire.Join); join {
			v.endBatch()
		}
	}
	v.rep.Step(now, ev, &v.eff)
	if _, turn := ev.(replica.Room); turn {
		v.host.Links.EndTurn(&v.writes)
	}
	if inspect := v.host.AfterStep; inspect != nil {
		inspect(v.rep)
	}
	if n := len(v.eff.Stores); n > 0 && (v.eff.Stores[n-1].Cut != nil || v.eff.Stores[n-1].Reset != nil) || v.eff.Resync != nil {
		v.endBatch()
	}
}

// endBatch publishes the state machine's new state to other goroutines, and then executes the effects that have
// accumulated.
func (v *Volume) endBatch() {
	v.setAwake(!v.rep.Quiescent()) // note whether the volume is active now, because the journal writes below may block the loop
	v.publish()
	if v.published.updateNeededPeers(v.rep) {
		v.host.Links.Reconsider(peerAdapter{v})
	}
	if v.eff.Wake != 0 {
		v.nextTick = min(v.nextTick, v.eff.Wake)
	}
	v.carryOut(&v.eff)
	v.eff.Reset()
}

// publish copies the state machine's state to v.published, where clients' reads and the links' senders see it. It also
// acts on changes of that state.
func (v *Volume) publish() {
	wasExcludedForDisk := v.published.excludedForDisk.Load()
	changed := v.published.updateStanding(v.rep)
	v.reporter.describer.watch(v.rep, changed)
	v.published.update(v.rep)
	if changed { // after the update, so that the catalog and the ledger see the new size
		v.host.changed(v)
	}
	v.times.Committed(v.rep.Commit(), v.roundAt)
	if v.published.excludedForDisk.Load() != wasExcludedForDisk {
		v.clients.dismissExcludedForDisk()
	}
	if !v.becomesCopy && v.rep.NeedsImage() {
		v.becomesCopy = true
		v.host.openCopy(v)
	}
	if !clock.IsClosed(v.created) && v.published.uuid.Load() != nil && v.rep.Commit() > 0 && v.sizeKnown() {
		close(v.created)
	}
}

// sizeKnown reports whether the volume's size is known. After a restart it is unknown until the journal has been
// replayed into the image, because the records may include a resize.
func (v *Volume) sizeKnown() bool {
	return v.rep.StaleReadable() || v.rep.Status(v.host.Clock()).Resync != nil
}

// wakeMembers sends the messages that wake the other members of a quiescent (idle) volume, ahead of the round's journal
// writes. If the journal hung first, those members would stay quiescent, and none would take over. carryOut sends the
// same messages again in their usual place.
func (v *Volume) wakeMembers(sends []replica.Send) {
	for i := range sends {
		if m, ok := sends[i].Msg.(*wire.Quiesce); ok && m.Offer == 0 {
			v.host.Links.Send(sends[i].To, sends[i].Session, v.tag, m)
		}
	}
}

func (v *Volume) carryOut(e *replica.Effects) {
	if len(e.Stores) > 0 {
		v.wakeMembers(e.Sends)
	}
	for i := range e.Stores {
		var early []replica.Stream
		if i == len(e.Stores)-1 { // only the last batch completes the records that the streams name
			early = earlyStreams(e)
		}
		v.store(&e.Stores[i], early)
	}
	for _, c := range e.CloseLinks {
		v.host.Links.Close(peerAdapter{v}, c.Peer, c.Session, v.Name()+": "+explain.Detail(c.Reason))
	}
	for i := range e.Sends {
		m := &e.Sends[i]
		v.host.Links.Send(m.To, m.Session, v.tag, m.Msg)
	}
	v.stream(e.Streams) // the early ones again, because a link stops at a record that is neither in the ring nor in the journal
	if e.Turn != nil {
		v.host.Links.AwaitTurn(&v.writes, e.Turn.Bytes, e.Turn.To)
	}
	if e.Apply != 0 {
		v.Applier.To(e.Apply)
	}
	if e.SyncImage != 0 {
		v.Checkpointer.Ask(e.SyncImage)
	}
	for i := range e.Complete {
		v.clients.complete(e.Complete[i])
	}
	for _, id := range e.Reads {
		v.clients.grant(id)
	}
	for _, a := range e.Abort {
		v.clients.abort(a.Conn, explain.Detail(a.Reason))
	}
	for _, l := range e.Lookups {
		v.lookUp(l)
	}
	if e.Resync != nil {
		v.submitResync(e.Resync)
	}
	if e.Trim != 0 {
		v.Trim(e.Trim)
	}
	if e.Fail != nil {
		v.Applier.Close()
		v.fail(e.Fail.What, e.Fail.Err)
	}
	for i := range e.Results {
		v.results.Deliver(e.Results[i].ID, e.Results[i])
	}
	for i := range e.Notes {
		v.reporter.note(&e.Notes[i])
	}
	v.reporter.emitChanges(e)
}

// earlyStreams returns the streams that may start before the journal has the round's last batch. It returns none if the
// round sends a message or closes a link, because the records must not overtake either. It also returns none if a
// stream sets a link's position, because doing that twice would send records twice.
func earlyStreams(e *replica.Effects) []replica.Stream {
	setsPosition := slices.ContainsFunc(e.Streams, func(s replica.Stream) bool { return s.From != 0 })
	if len(e.Sends) > 0 || len(e.CloseLinks) > 0 || setsPosition {
		return nil
	}
	return e.Streams
}

// stream tells the links up to which record they are to send.
func (v *Volume) stream(streams []replica.Stream) {
	for i := range streams {
		v.host.Links.Stream(peerAdapter{v}, &streams[i])
	}
}

// store hands one batch of records and state to the in-memory ring from which the links send records, then starts the
// early streams, and last hands the batch to the journal writer.
//
// The links go before the journal, because a write waits longest for the slaves, and because Go runs goroutines roughly
// in the order in which they were woken. A link that is woken after the journal's goroutine waits behind its fsync until
// another thread steps in.
func (v *Volume) store(s *saved.Store, early []replica.Stream) {
	if v.writer.Dead() {
		return
	}
	v.activity.wrote(v.roundAt, s.Records)
	v.Share.Logged(s.Records, v.rep.Commit(), v.isPopulating(s.Records))
	v.times.Numbered(v.host.ID, v.rep.Epoch(), s, v.roundAt)
	if err := v.openLog(s); err != nil {
		v.fail("journal", v.writer.Fail(s, err))
		return
	}
	v.noteStore(s)
	if s.Accepts {
		if err := v.acceptImage(); err != nil {
			v.fail("image", err)
		}
	}
	v.stream(early)
	full, failed := v.writer.Write(s)
	if full != nil {
		v.FreeSpace.Missing(space.InJournal, full)
	}
	if failed != nil {
		v.fail("journal", failed)
	}
}

// openLog opens the volume's log in the journal when a batch first stores the volume's uuid. Otherwise it does nothing.
func (v *Volume) openLog(s *saved.Store) error {
	if s.Hard == nil || s.Hard.State.UUID.IsZero() || v.published.uuid.Load() != nil {
		return nil
	}
	id := s.Hard.State.UUID
	log, err := v.beginLog(id)
	if err != nil {
		return fmt.Errorf("open journal of volume %s: %w", id, err)
	}
	if v.Image != nil {
		v.Image.RenameSums(id)
	}
	v.log.Store(log)
	v.published.uuid.Store(&id)
	return nil
}

// noteStore updates the ring of recent records, the applier and the links for a journal batch.
func (v *Volume) noteStore(s *saved.Store) {
	if s.Hard != nil {
		v.published.epochs.Store(&s.Hard.Epochs)
		v.pointInTime.NoteInSync(s.Hard.State.InSync)
		v.snapshotTransfers.NoteRoster(&s.Hard.State.Roster)
		v.pointInTime.NoteSettings(s.Hard.State.Settings)
		v.throttle.Adopt(&s.Hard.State.Roster)
		if v.SnapshotStore != nil && !v.rep.HasWrongImage() {
			v.SnapshotStore.Unshelve()
		}
	}
	if v.tailer != nil && (s.Cut != nil || s.Reset != nil) {
		v.tailer.CancelTrim()
	}
	if s.Cut != nil {
		v.ring.Cut(s.Cut.Seq)
		v.Applier.Cut(s.Cut.Seq)
		v.host.Links.Unstream(peerAdapter{v})
	}
	if s.Reset != nil {
		v.ring.Clear()
		v.host.Links.Unstream(peerAdapter{v})
		v.Applier.Reset(s.Reset.Seq)
		if v.SnapshotStore != nil {
			v.SnapshotStore.Drop("the journal begins anew, and the image may be copied from another server")
			if st := v.Store(); st.Snapshots != st.Journal { // the reset would not make the drop durable
				v.SnapshotStore.Tidy(0)
			}
		}
		v.snapshotTransfers.NoteReset()
		v.in.reset()
		v.imageGen.Add(1)
	}
	v.ring.Add(s.Records, v.Applier.Applied())
	v.Applier.Arrived(s.Records)
}

// retry writes the journal batches that were waiting for disk space.
func (v *Volume) retry() {
	found, failed := v.writer.Retry()
	if failed != nil {
		v.fail("journal", failed)
	}
	if found {
		v.FreeSpace.Found(space.InJournal)
		v.host.Links.Restream(peerAdapter{v}) // records evicted from the ring are now in the journal
	}
}

// Trim discards the journal's records through upto, except those that the Tailer or the snapshot store still needs. It
// must run on the loop.
func (v *Volume) Trim(upto record.Seq) {
	if v.tailer != nil {
		upto = v.tailer.LimitTrim(upto)
	}
	if v.SnapshotStore != nil {
		upto = v.SnapshotStore.Trim(upto)
	}
	upto, err := v.writer.Trim(upto)
	if _, corrupt := errors.AsType[*journal.CorruptError](err); corrupt {
		v.transfers.mender.Begin(upto, err)
	} else if err != nil {
		v.fail("journal", err)
	}
}

// complete answers an operation.
func (cs *clients) complete(done replica.Completion) {
	if done.Op.Conn == 0 {
		return
	}
	o := opOf(done.Op)
	if err, ok := cs.errno(done.Err); ok {
		if err == nil && o.Fence == 0 {
			cs.v.times.Answered(timedAs[o.kind], o.cost-opCost, cs.v.roundAt.Sub(o.at))
			o.conn.answeredAt.Store(int64(cs.v.roundAt))
		}
		cs.finish(o, err)
	} else {
		o.conn.cutOff(done.Err.Error())
	}
}

// lookUp finds the position (number and header checksum) of an old record, and posts it to the state machine as a
// Looked event.
func (v *Volume) lookUp(l replica.Lookup) {
	if l.Borrow {
		v.borrowPosition(l.Seq)
		return
	}
	pos, err := v.position(l.Seq)
	if l.Mend && err != nil && v.transfers.mender.MendThen(l.Seq, err, func() { v.lookUp(replica.Lookup{Seq: l.Seq}) }) {
		return
	}
	if err != nil {
		v.logr.Debug("a record that was looked up is not in the journal", "seq", l.Seq, "err", err)
	}
	v.in.post(replica.Looked{Seq: l.Seq, Pos: pos, OK: err == nil})
}

func (v *Volume) position(seq record.Seq) (record.Pos, error) {
	log := v.log.Load()
	if log == nil {
		return record.Pos{}, errors.New("the journal is not open")
	}
	return log.Position(seq)
}
