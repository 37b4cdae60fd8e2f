package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Time is the boot-time clock in nanoseconds: monotonic, counting suspension.
// Wall time never decides anything here.
type Time int64

// Add returns t+d.
func (t Time) Add(d time.Duration) Time { return t + Time(d) }

// Sub returns t-u.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t - u) }

// Event is an input to Step. The end of this file maps each event type to its handler.
type Event interface{ take(r *Replica) }

// Tick: time passed. Due at Effects.Wake, and at least every Config.PeerTimeout/8, unless the replica is Quiescent.
type Tick struct {
	Read bool // a client has read under the master's lease since the last Tick
}

// LinkUp: a link to Peer is open, and the handshake has succeeded. Session identifies this connection: it differs from
// every other session, of any peer, and is never used again.
type LinkUp struct {
	Peer        record.ServerID
	Session     uint64
	Incarnation record.Incarnation
}

// LinkDown: the link is closed; nothing of Session arrives after it.
type LinkDown struct {
	Peer    record.ServerID
	Session uint64
	Reason  string
}

// PeerExited: the peer closed its link and its address refuses connections, so its process has probably exited.
// The event may be late, or wrong if a firewall rejects the connection.
type PeerExited struct{ Peer record.ServerID }

// Received: a message came over the link.
type Received struct {
	Peer    record.ServerID
	Session uint64
	Msg     wire.Message
}

// Submit: local clients request changes. The shell has just verified that their connections are open.
type Submit struct{ Ops []*Op }

// Open: a client's connection opened the volume for writing.
type Open struct {
	Conn     uint64 // this server's name for the connection, never used again
	Identity string
	Token    uint64     // 0: none; a client's newer token is greater than its older ones
	Since    record.Seq // the lowest generation that did not exist when the client began; see writers.Tenure
	Takeover bool
	Own      bool // the client is this server itself, with no file system that could move between servers
	// Route tells apart the attachments that a door (proxy) makes for one client. It is 0 if the client uses no door.
	Route uint64
	Stays bool // the attachment outlasts a connection that does not end cleanly, until a Release
}

// Release: a client whose attachment outlasts its connections has left.
type Release struct {
	Gen    record.Seq
	Broken bool // the client did not disconnect cleanly
}

// Gone: a client's connection ended. Its operations that are not numbered or
// forwarded yet are dropped without completion.
type Gone struct {
	Conn   uint64
	Broken bool // the client did not disconnect cleanly, so it may reconnect
}

// Read: a read is waiting. Effects.Reads lists ID once it may access the image. ID is below 1<<63.
type Read struct{ ID uint64 }

// Awaited tells the state machine that something other than a read, such as a scrub, waits for records to reach the
// image. The replica applies them as soon as they are committed, instead of letting them gather.
type Awaited struct {
	Through record.Seq // the last of those records
	Repeats bool       // more such waits will follow, so later records do not gather either for a while
}

// Stored tells the state machine that the journal batch (Store) with this ID, and all earlier batches, are fsynced.
type Stored struct{ ID uint64 }

// Applied: the image holds everything through Seq. Missed lists, ascending, the records of saved.Start.Missed
// that have now been read and applied.
type Applied struct {
	Seq    record.Seq
	Missed []*record.Record
}

// AppliedEarly: the committed command with number Seq has taken effect, although earlier records still wait for space.
type AppliedEarly struct{ Seq record.Seq }

// ImageSynced: the image is fsynced, and holds every record through Seq. Image holds samples of the image's content,
// each as of record Seq, or as left by the later records that touch it.
type ImageSynced struct {
	Seq   record.Seq
	Image []saved.Sample
}

// Looked is the shell's answer to all Lookups of the checksum of record Seq. OK is false if the record is trimmed, or
// if both it and the next record are damaged.
type Looked struct {
	Seq record.Seq
	Pos record.Pos
	OK  bool
}

// Mending: record Seq must be sent but is damaged in this journal, and the shell is fetching it from peers.
// Seq 0 reports success, and Unreadable reports failure.
type Mending struct{ Seq record.Seq }

// Unreadable: record Seq must be sent, but neither this journal nor a peer can supply it. A record that is
// not applied yet may be retried later.
//
// If Apply is set, the damaged record was due to be applied. Nothing more is applied until the journal is
// reset, or else Effects.Fail fails this server.
type Unreadable struct {
	Seq   record.Seq
	Apply bool
}

// Failed: journal or image failed; final until a restart. A witness keeps voting without its image (witness.go).
type Failed struct {
	What string // "journal" or "image"
	Err  error
	Late bool // the image cannot be opened yet; the shell creates a new replica once it can
	// Witness is set if the master has made this server a witness, which the saved roster may not show yet.
	Witness bool
}

// Space tells the state machine how much disk space this server has. Free is the number of bytes available for journal
// and image, and Image the share that uncompressed data may take. Disk describes the fullest file system, for status.
type Space struct {
	Free  int64
	Image wire.ImageSpace
	Disk  wire.Disk
}

// Shed makes a master drop the records that it keeps only for an absent server, if they take more than AllowedBytes.
// Full is the server that needs the space.
type Shed struct {
	Full         record.ServerID
	AllowedBytes int64
	JoinedBytes  int64 // the limit for a server that is catching up, at least AllowedBytes; 0: none
}

// Compared tells the state machine the result of a scrub: whether this server's image differs from a peer's, and
// whether it needed a repair lately. Either makes this server the last choice as a master.
type Compared struct{ Differs, Repaired bool }

// ResyncProgress: the resync has copied and fsynced every extent below Offset, and no copied extent reflects a record
// above Applied. Image holds samples taken at the end of the copy.
type ResyncProgress struct {
	Task    uint64 // ResyncTask.ID; progress of a replaced or stopped task is ignored
	Offset  int64
	Applied record.Seq // the master's highest applied number so far; with Done, the resync's target (S1)
	Done    bool
	Image   []saved.Sample // set only with Done
	// Doubted means that the shell has stopped copying, because it cannot rely on the image's earlier state in
	// ResyncTask.Known. Every block must then be compared.
	Doubted bool
}

// Promote: the operator makes this server the master.
type Promote struct {
	ID            uint64 // answered by a Result
	DryRun        bool
	OldMasterDead bool
	AcceptLoss    bool
	// IfDistrusted, if set, is the error that refuses a promotion which would otherwise declare a distrusted copy valid.
	IfDistrusted error
	// Graceful refuses the promotion unless the old master hands over. Why, if set, explains it in the log.
	Graceful bool
	Why      string
	// Settings are changes for the new epoch's first roster. A forced promotion ignores them.
	Settings  roster.Settings
	automatic bool // issued by this server itself (takeover.go)
}

// Forget: the operator excludes Server from the in-sync set. With Undo, Server is instead readmitted as soon as it
// keeps up, whatever kept it out.
type Forget struct {
	ID     uint64
	Server record.ServerID
	Force  bool
	Undo   bool
	DryRun bool // answer, but change nothing
}

// Resolve: the operator keeps this server's side of a split brain.
type Resolve struct {
	ID         uint64
	AcceptLoss bool     // also abandon writes that this side may have committed without this server
	Disconnect []string // the clients on the other side, which are barred
	DryRun     bool     // answer, but change nothing
}

// Confirm checks that this server is not cut off, before a command makes its checks or its change. A master answers
// once each voter has been heard from since the event, or counts as down. The Result has the Precondition for the
// command's record.
type Confirm struct {
	// Lease makes a master wait only until its lease has been renewed since the event, or has expired.
	Lease bool
	ID    uint64
	Wait  time.Duration // how long to wait for the other servers before the Confirm is refused
	// Master also requires that the volume has a master which holds its lease.
	Master bool
	// Apply is how long to wait, once the other servers have answered, until this server has applied every committed
	// record. A timeout is not an error, because the image may be waiting for the space that the command frees.
	Apply time.Duration
}

// Withdraw: the caller of the command with this ID no longer waits for its Result.
type Withdraw struct{ ID uint64 }

// Resize: the operator changes the volume's size.
type Resize struct {
	ID   uint64
	Size int64
	// Epoch, unless it is zero, is the only epoch in which the resize may be numbered.
	Epoch record.Epoch
}

// CommitMark: a command, such as a snapshot or a rollback, is to be recorded in a mark.
type CommitMark struct {
	ID uint64
	writers.Command
	Precondition *writers.Precondition // nil if the command has checked nothing
	Standby      *writers.Standby      // the standby's new state, or nil; see writers.MarkPayload
}

// KeepOut: a rollback is about to check that no client uses the volume. Until a Withdraw with the same ID, the master
// confirms no read of a slave, and its shell admits no client.
type KeepOut struct {
	ID uint64 // answered by a Result
}

// Freeze: the master holds back all writes for a snapshot of several volumes, until Thaw or for at most FreezeMax. With
// DryRun it only checks that it could.
type Freeze struct {
	ID     uint64 // answered by a Result
	Group  int64  // not 0; names the freeze, and is the time of its snapshot in ns since 1970
	DryRun bool
}

// Thaw ends the Freeze of Group. If Snapshot is not nil, the master numbers the snapshot's record before the writes
// that waited, and the Result follows once that record is applied.
type Thaw struct {
	ID       uint64
	Group    int64
	Snapshot *writers.Snapshot
}

// SetOptions: the operator changes options of the volume.
type SetOptions struct {
	ID         uint64            // answered by a Result
	OnDegraded roster.OnDegraded // 0: unchanged
	Keep       int64             // bytes; 0: unchanged
	// The fields of roster.Placement; nil leaves one unchanged.
	HealAfter   *time.Duration
	Tags, Apart *string
	Settings    roster.Settings // changes, for Settings.Apply
	// Seen, if not nil, holds the settings on which the decision was based. The command fails if they have changed.
	Seen   *roster.Settings
	DryRun bool // only check that the change could be made
}

// Move starts replacing a member or, if Start is zero, cancels the replacement in progress.
type Move struct {
	ID    uint64 // answered by a Result
	Start roster.Move
	// Epoch and Number identify the roster on which the decision was based.
	Epoch  record.Epoch
	Number uint64
}

// SetMember: the operator makes Server a copy, a witness or an asynchronous copy, or removes it if Role is 0.
type SetMember struct {
	ID     uint64 // answered by a Result
	Server record.ServerID
	Role   roster.Role
	DryRun bool
	// OneCopy allows a change that leaves the master with the only complete copy.
	OneCopy bool
}

// InitStart: the operator is about to write the volume's initial content to this image. After its Result only
// Init can create the volume, even across restarts. Until Init or InitEnd this server also refuses to join a
// master, whose resync would write to the same image.
type InitStart struct {
	ID     uint64
	DryRun bool // answer, but change nothing
}

// Init: the operator creates the volume on this server alone, from the content of its image. It ends an
// InitStart even if it is refused.
type Init struct {
	ID       uint64
	Settings roster.Settings // changes, for Settings.Apply
}

// InitEnd tells the state machine that writing the volume's initial content, which InitStart announced, has failed or
// was canceled. After Init it has no effect.
type InitEnd struct{}

// Blank: the image of a server that never had the volume turned out to be all zeroes. Until this event,
// saved.Start.ImageMismatch marked the image's content as unknown.
type Blank struct{}

// Await: according to the cluster's directory, these servers may have the volume, or know of it. While the list is not
// empty, this server does not create the volume (rule N8).
type Await struct{ Servers []record.ServerID }

// Stop: the server is about to stop. With Handover a master first asks a live in-sync slave to take over, and
// the Result follows once that has succeeded or cannot.
type Stop struct {
	ID       uint64
	Handover bool
}

func (Tick) take(r *Replica)              { r.tick() }
func (ev LinkUp) take(r *Replica)         { r.linkUp(ev) }
func (ev LinkDown) take(r *Replica)       { r.linkDown(ev) }
func (ev PeerExited) take(r *Replica)     { r.onPeerExited(ev.Peer) }
func (ev Received) take(r *Replica)       { r.received(ev) }
func (ev Submit) take(r *Replica)         { r.submit(ev.Ops) }
func (ev Open) take(r *Replica)           { r.open(ev) }
func (ev Gone) take(r *Replica)           { r.gone(ev.Conn, ev.Broken) }
func (ev Release) take(r *Replica)        { r.release(ev) }
func (ev Read) take(r *Replica)           { r.read(ev.ID) }
func (ev Awaited) take(r *Replica)        { r.onAwaited(ev) }
func (ev Stored) take(r *Replica)         { r.stored(ev.ID) }
func (ev Applied) take(r *Replica)        { r.onApplied(ev) }
func (ev AppliedEarly) take(r *Replica)   { r.onAppliedEarly(ev.Seq) }
func (ev ImageSynced) take(r *Replica)    { r.imageSynced(ev.Seq, ev.Image) }
func (ev Looked) take(r *Replica)         { r.onLooked(ev) }
func (ev Mending) take(r *Replica)        { r.mending(ev.Seq) }
func (ev Unreadable) take(r *Replica)     { r.unreadable(ev) }
func (ev Failed) take(r *Replica)         { r.onFailed(ev) }
func (ev Space) take(r *Replica)          { r.onSpace(ev) }
func (ev Shed) take(r *Replica)           { r.onShed(ev) }
func (ev ResyncProgress) take(r *Replica) { r.resyncProgress(ev) }
func (ev Promote) take(r *Replica)        { r.promote(ev) }
func (ev Forget) take(r *Replica)         { r.forget(ev) }
func (ev Resolve) take(r *Replica)        { r.resolve(ev) }
func (ev Confirm) take(r *Replica)        { r.confirm(ev) }
func (ev Withdraw) take(r *Replica)       { r.withdraw(ev.ID) }
func (ev Resize) take(r *Replica)         { r.resize(ev) }
func (ev CommitMark) take(r *Replica)     { r.commitMark(ev) }
func (ev KeepOut) take(r *Replica)        { r.keepOut(ev) }
func (ev Freeze) take(r *Replica)         { r.freeze(ev) }
func (ev Thaw) take(r *Replica)           { r.thaw(ev) }
func (ev SetOptions) take(r *Replica)     { r.setOptions(ev) }
func (ev SetMember) take(r *Replica)      { r.setMember(ev) }
func (ev Move) take(r *Replica)           { r.move(ev) }
func (ev InitStart) take(r *Replica)      { r.initStart(ev) }
func (ev Init) take(r *Replica)           { r.initialize(ev) }
func (InitEnd) take(r *Replica)           { r.initEnd() }
func (ev Await) take(r *Replica)          { r.onAwait(ev) }
func (Blank) take(r *Replica)             { r.foundBlank() }
func (ev Stop) take(r *Replica)           { r.onStop(ev) }
func (ev Compared) take(r *Replica) {
	r.imageDiffers = ev.Differs
	r.imageRepaired = ev.Repaired
}
