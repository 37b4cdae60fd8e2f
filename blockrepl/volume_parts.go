package blockrepl

import (
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/apply"
	"github.com/blockrepl/blockrepl/blockrepl/events"
	"github.com/blockrepl/blockrepl/blockrepl/image"
	"github.com/blockrepl/blockrepl/blockrepl/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/past"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/resync"
	"github.com/blockrepl/blockrepl/blockrepl/space"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The parts of a Volume, by who uses them. They are embedded: their fields are the volume's.

// disks are the image, the log of the journal, and what stands between them. open and assemble set them.
type disks struct {
	img     *image.Image           // nil: it was not opened; then the volume has failed, unless this server is its witness
	witness bool                   // there is no image, since this server holds no data of the volume
	copies  bool                   // the image is opened although what is known says witness (volume_witness.go)
	late    atomic.Pointer[string] // why it could not be opened, as it was tried last; nil: it is not tried again (volume_reopen.go)
	retried bool                   // this is not the first try
	room    *space.Room
	seen    *apply.Sampler // of img
	past    *past.Past     // of img; nil without one
	ring    apply.Ring
	writer  *apply.Writer
	app     *apply.Applier
	check   *apply.Checkpointer
	log     atomic.Pointer[journal.Log] // nil until the volume's uuid is known
}

// machine is the loop's own.
type machine struct {
	rep       *replica.Replica
	eff       replica.Effects
	nextTick  replica.Time
	roundAt   replica.Time  // when the last round began
	subs      []*replica.Op // scratch for Submit
	isCreated bool          // created is closed
	replaced  bool          // openCopy was called
	story     *events.Story // the loop's
}

// published is what the loop says after each round, before it carries out anything: whoever hears of a
// commit hears of it after these say so.
type published struct {
	commit  atomic.Uint64
	floor   atomic.Uint64
	lease   atomic.Int64 // replica.Time; 0: none
	size    atomic.Int64
	blend   atomic.Uint64 // Replica.Mixed
	stale   atomic.Bool   // read-only exports may read the image
	shown   atomic.Bool   // to clients: this server holds a copy
	alone   atomic.Bool   // nobody else could answer
	split   atomic.Bool   // this server knows of a split brain
	epoch   atomic.Pointer[record.Epoch]
	vow     atomic.Pointer[record.Epoch] // for the last words of an orderly stop
	uuid    atomic.Pointer[record.VolumeID]
	history atomic.Pointer[[]wire.EpochStart]
	back    atomic.Pointer[writers.Back] // nil: the volume goes back to no earlier state
	// mixed counts the times at which the image stopped being the state after a
	// prefix: a read that was under way then is done again.
	mixed  atomic.Uint64
	busyAt atomic.Int64 // replica.Time of the last batch with a client's record
}

// copying compares and copies images, here and for other servers.
type copying struct {
	extents resync.Answers // of the master, to the copier and to verify
	copier  *resync.Copier
	answer  *resync.Answerer
	mender  *resync.Mender
	works   resync.Works
	// initializing is held while an operator's init prepares the image.
	initializing sync.Mutex
	filled       atomic.Bool // initializing is held, and the content is not whole yet
}

// watching is what status, metrics and the log tell beside the state machine.
type watching struct {
	finding finding
	ages    ages
	times   *times
	blind   unreadable
	lines   loglimit.Lines // of the log, and of the recent events
	waits   waits
}
