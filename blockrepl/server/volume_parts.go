package server

import (
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/report/events"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The embedded parts of a Volume, grouped by their users.

// disks holds the image, the journal's log and the pipeline between them. open and assemble set it.
type disks struct {
	lv, pool     lvm.Name               // the image and its thin pool; zero unless package lvm holds it
	img          *image.Image           // nil if opening failed or this server is a witness
	witness      bool                   // there is no image, since this server holds no data of the volume
	wantsImage   bool                   // open the image even if the saved role is witness (volume_witness.go)
	openErr      atomic.Pointer[string] // the last open error, while the image is being retried (volume_reopen.go)
	retried      bool                   // this is not the first try
	room         *space.Account
	sampler      *apply.Sampler // of img
	past         *past.Past     // of img; nil without one
	ring         apply.Ring
	writer       *apply.Writer
	applier      *apply.Applier
	checkpointer *apply.Checkpointer
	log          atomic.Pointer[journal.Log] // nil until the volume's uuid is known
}

// machine is owned by the loop.
type machine struct {
	rep         *replica.Replica
	eff         replica.Effects
	nextTick    replica.Time
	roundAt     replica.Time  // when the last round began
	subs        []*replica.Op // scratch for Submit
	isCreated   bool          // created is closed
	becomesCopy bool          // openCopy was called
	story       *events.Story
}

// published is updated by the loop before it executes a round's effects, so it reflects a commit before any
// client or peer learns of it.
type published struct {
	commit     atomic.Uint64
	floor      atomic.Uint64
	lease      atomic.Int64 // replica.Time; 0: none
	size       atomic.Int64
	mixedSeq   atomic.Uint64 // Replica.Mixed
	consistent atomic.Bool   // the image is the state after some record, so stale=ok may read it
	hasCopy    atomic.Bool   // this server has a copy to export
	stranded   atomic.Bool   // replica.Stranded
	alone      atomic.Bool   // no other server could serve a read
	split      atomic.Bool   // this server knows of a split brain
	hasAsync   atomic.Bool   // the volume has an asynchronous copy
	epoch      atomic.Pointer[record.Epoch]
	vow        atomic.Pointer[record.Epoch] // sent to peers at a graceful stop
	uuid       atomic.Pointer[record.VolumeID]
	history    atomic.Pointer[[]wire.EpochStart]
	circle     atomic.Pointer[circle]
	rollback   atomic.Pointer[writers.Rollback] // the pending rollback, or nil
	// mixed is incremented whenever the image stops being the state after a prefix of the log. Reads in
	// flight are then repeated.
	mixed       atomic.Uint64
	lastWriteAt atomic.Int64 // replica.Time of the last batch with a client's record
}

// copying compares and copies images, here and for other servers.
type copying struct {
	extents  resync.Answers // the master's replies to the copier and to verify
	copier   *resync.Copier
	answerer *resync.Answerer
	repairer *resync.Mender
	works    resync.Works
	// initializing is held while an operator's init prepares the image.
	initializing sync.Mutex
	loading      atomic.Bool // initializing is held, so the content is incomplete
}

// watching holds the data for the status, the metrics and the log.
type watching struct {
	finding    finding
	ages       ages
	times      *times
	readErrors unreadable
	lines      loglimit.Lines // of the log, and of the recent events
	waits      waits
}
