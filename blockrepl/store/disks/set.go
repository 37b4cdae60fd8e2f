package disks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server's start, a reload, and the commands that drain a disk. Does: keeps the list of disks.
// Goes to: probe.go for each disk; placement and the status.

// Options configures a Set.
type Options struct {
	Cluster, Server string
	Incarnation     record.Incarnation // of the data directory
	DataDir         string
	JournalDir      string     // the directory of the journal's records
	Pool            lvm.Name   // the LVM thin pool of the default disk, Data; zero if its images are files
	LVM             *lvm.Store // manages the logical volumes of the default disk, Data
	Host            Host
	Mounts          MountTables
	PeerTimeout     time.Duration // the unit of all intervals
	IOTimeout       time.Duration // after which a call to an unlisted disk is late
	Rand            func() uint64
	Wall            func() time.Time
	Logger          *slog.Logger
	// Changed is called when a disk's condition changes, unless it starts as OK. It must not block.
	Changed func(Disk)
	// NameOf returns the name by which the operator knows the volume with that handle.
	NameOf func(handle string) string
	// HeadStart returns a found image from which a new copy of the volume may start. Set.HeadStart calls it.
	HeadStart func(record.VolumeID) (Found, bool)
	// HoldsDeleted, if not nil, reports whether an open image of the disk has been deleted. It may wait for that disk.
	HoldsDeleted func(disk string) bool
	// DrawOnReserve, if not nil, runs the writes to the data directory that the replacement of a failed disk needs.
	DrawOnReserve func(write func() error) error
	// Stores, if not nil, opens and closes the journals on the disks.
	Stores Stores
	// InspectStore, if not nil, is called by Check for each working directory. It may hang.
	InspectStore func(c Config, id string) (note string, err error)
}

// Set is the disks of a server. It is safe for concurrent use.
type Set struct {
	o        Options
	dir      string // DATA/images, which holds the handles
	watchers sync.WaitGroup
	rescuer  atomic.Pointer[jobs.Job] // the Rescuer's job that finds failed copies; nil until NewRescuer
	// dataSearched is set once the thin pool of the disk Data has been searched for found images.
	dataSearched atomic.Bool
	dataUse      atomic.Pointer[dataUse] // the cached answer of dataHoldsImage

	// changing is held while links or DATA/disks change, and never across a call to a disk.
	changing sync.Mutex

	mu           sync.Mutex // guards the fields below, and the marked fields of each disk
	disks        []*disk    // all disks but Data; a change also needs the lock changing
	dataDraining bool
	found        map[string]Found       // the found images by Handle; a change also needs the lock changing, unless it is pinned
	released     map[string]bool        // the Paths of pinned images that a late scan must not list as found again
	settled      map[ImageKey]bool      // see Settled
	probes       map[string]*imageProbe // the running probes, by the image's handle
	system       *systemProbe           // the latest test of the data directory, or nil
	hung         map[string]*gate       // the gates of unlisted disks that were given up, by the image's path
	dataPool     *gate                  // see gateOfDataPool
}

// disk is the running state of one configured disk. The data directory (the disk Data) has none.
type disk struct {
	stop   context.CancelFunc
	probed chan struct{} // closed after the first probe
	wake   chan struct{} // starts the next probe early
	sweeps chan chan struct{}
	lvm    *lvm.Store // nil for a directory

	poolUUID string      // the UUID of the thin pool that id belongs to; only the probe uses it
	searched atomic.Bool // the disk was searched for found images since it began to work
	examined atomic.Bool // Found lists the results of that search

	// Guarded by Set.mu.
	Disk
	reported  State // the state last passed to Options.Changed
	former    []string
	gate      *gate // runs all calls to the disk, and refuses them unless State is OK
	allocated map[string]int64
	drives    drives
}

// closedUnlisted is the value of Disk.Closed for a disk that still holds images although its [[disk]] section was
// removed from the configuration.
const closedUnlisted = "no [[disk]] table"

// Open starts to watch the disks, and waits briefly for their first probes. A disk that cannot be used is no error.
func Open(o Options, list []Config) (*Set, error) {
	s := newSet(o)
	known, err := readDiskEntries(o.Host, o.DataDir)
	if err != nil {
		return nil, err
	}
	s.tidy()
	for _, c := range list {
		s.disks = append(s.disks, s.newDisk(c))
	}
	for _, r := range known {
		s.recall(r)
	}
	if err := s.remember(s.disks, known); err != nil { // a full data directory must not stop the start
		o.Logger.Warn("the list of disks is not saved, because the data directory could not be written; the server starts anyway", "err", err)
	}
	s.scanData()
	s.watchAll(s.disks)
	return s, nil
}

func newSet(o Options) *Set {
	if o.Stores == nil {
		o.Stores = noStores{}
	}
	if o.DrawOnReserve == nil {
		o.DrawOnReserve = func(write func() error) error { return write() }
	}
	return &Set{o: o, dir: filepath.Dir(datadir.ImageFile(o.DataDir, "")), found: map[string]Found{}, settled: map[ImageKey]bool{}, released: map[string]bool{},
		probes: map[string]*imageProbe{}, hung: map[string]*gate{}, dataPool: newGate()}
}

func (s *Set) wakeRescuer() {
	if job := s.rescuer.Load(); job != nil {
		job.Wake()
	}
}

// recall restores a disk's id and drain state from its entry in DATA/disks, at the start. A disk that holds images
// stays in use even if the configuration no longer has it.
func (s *Set) recall(r diskEntry) {
	if r.Name == Data {
		s.dataDraining = r.Draining
		return
	}
	d := s.find(r.Name)
	was := r.config()
	holds := len(s.handlesOn(append(r.Former, r.ID)...)) > 0 || s.o.Stores.HasLogs(r.ID)
	switch {
	case d != nil && d.Pool == was.Pool:
	case !holds:
		return
	case d == nil:
		d = s.newDisk(was)
		s.disks = append(s.disks, d)
		d.Closed = closedUnlisted
		s.o.Logger.Warn("a disk without a [[disk]] table still holds copies, and stays in use: put its table back, or drain it", "disk", r.Name, "place", r.Place)
	default:
		s.o.Logger.Warn("a disk holds copies, and so keeps its place: correct its [[disk]] table, or drain it", "disk", r.Name, "place", r.Place)
		*d = *s.newDisk(was)
		d.Closed = closedUnlisted
	}
	d.ID = r.ID
	d.former = r.Former
	d.Draining = r.Draining
}

func (r *diskEntry) config() Config {
	if pool, err := lvm.Parse(r.Place); err == nil {
		return Config{Name: r.Name, Pool: pool}
	}
	return Config{Name: r.Name, Path: r.Place}
}

func (s *Set) newDisk(c Config) *disk {
	d := &disk{probed: make(chan struct{}), wake: make(chan struct{}, 1), sweeps: make(chan chan struct{}, 1), gate: newGate(), reported: OK, allocated: map[string]int64{}}
	d.Condition = Condition{Hung, c.Place() + " has not answered yet", finding.Manual("wait, or look for the cause in the kernel's log")}
	d.Config = c
	d.gate.giveUp(d.Err())
	if !c.Pool.IsZero() {
		d.lvm = lvm.New(c.Pool, s.dir, s.o.Cluster, s.o.Server)
	}
	return d
}

// watchAll starts the goroutines of new disks, and waits briefly for their first probes.
func (s *Set) watchAll(list []*disk) {
	for _, d := range list {
		ctx, cancel := context.WithCancel(context.Background())
		s.mu.Lock()
		d.stop = cancel
		s.mu.Unlock()
		s.watchers.Go(func() { s.runProbes(ctx, d) })
		s.watchers.Go(func() { s.runSweeps(ctx, d) })
	}
	ctx, cancel := context.WithTimeout(context.Background(), firstProbeTimeouts*s.o.PeerTimeout)
	defer cancel()
	for _, d := range list {
		select {
		case <-d.probed:
		case <-ctx.Done():
		}
	}
}

// find returns the disk with that name, or nil. The caller holds s.mu or s.changing.
func (s *Set) find(name string) *disk {
	if i := slices.IndexFunc(s.disks, func(d *disk) bool { return d.Name == name }); i >= 0 {
		return s.disks[i]
	}
	return nil
}

func (s *Set) all() []*disk {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.disks
}

// remember writes the disks in list to DATA/disks, unless their entries equal was. The caller holds s.changing.
func (s *Set) remember(list []*disk, was []diskEntry) error {
	if now := s.entriesOf(list); !reflect.DeepEqual(now, was) {
		return s.write(now)
	}
	return nil
}

func (s *Set) write(list []diskEntry) error {
	return s.o.DrawOnReserve(func() error { return WriteSealed(s.o.Host, disksPath(s.o.DataDir), disksFile{list}) })
}

func (s *Set) entriesOf(list []*disk) (all []diskEntry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dataDraining {
		all = append(all, diskEntry{Name: Data, Draining: true})
	}
	for _, d := range list {
		all = append(all, diskEntry{d.Name, d.ID, d.Place(), d.Draining, d.former})
	}
	return all
}

// mayChange returns an error if the new configuration list drops the disk r, or changes its thin pool, while r holds
// images.
func (s *Set) mayChange(r diskEntry, list []Config) error {
	if slices.ContainsFunc(list, func(c Config) bool { return c.Name == r.Name && c.Pool == r.config().Pool }) {
		return nil
	}
	var names []string
	for _, handle := range s.handlesOn(append(slices.Clone(r.Former), r.ID)...) {
		names = append(names, s.o.NameOf(handle))
	}
	if len(names) == 0 {
		return nil
	}
	next := finding.Run("disk drain", s.o.Server+"/"+r.Name).Text
	slices.Sort(names)
	if !slices.ContainsFunc(names, func(name string) bool { return !strings.Contains(name, "~") }) {
		next = finding.Run("volume remove", names[0]).Text // only removed volumes and former copies are left
	}
	if more := len(names) - namesMax; more > 0 {
		names = append(names[:namesMax], fmt.Sprintf("%d more", more))
	}
	return fmt.Errorf("disk %q at %s still holds %s: keep its [[disk]] table until it is empty, and type: %s", r.Name, r.Place, strings.Join(names, ", "), next)
}

// namesMax bounds the volumes that an error names.
const namesMax = 10

// Configure applies the [[disk]] sections of a reloaded configuration. It refuses to drop a disk that holds images.
// After an error nothing has changed. Calls must not overlap with each other or with Close.
func (s *Set) Configure(list []Config) error {
	added, dropped, err := s.exchange(list)
	for _, d := range dropped {
		s.end(d, fmt.Errorf("%w: %s was removed", ErrUnknown, d.Name))
	}
	s.watchAll(added)
	return err
}

func (s *Set) exchange(list []Config) (added, dropped []*disk, err error) {
	s.changing.Lock()
	defer s.changing.Unlock()
	for _, r := range s.entriesOf(s.disks) {
		err = errors.Join(err, s.mayChange(r, list))
	}
	if err != nil {
		return nil, nil, err
	}
	var next []*disk
	for _, c := range list {
		d := s.find(c.Name)
		if d == nil || d.Pool != c.Pool {
			d = s.newDisk(c)
			added = append(added, d)
		}
		next = append(next, d)
	}
	for _, d := range s.disks {
		if !slices.Contains(next, d) {
			dropped = append(dropped, d)
		}
	}
	now := s.entriesOf(next)
	for _, c := range list {
		now[slices.IndexFunc(now, func(r diskEntry) bool { return r.Name == c.Name })].Place = c.Place()
	}
	if !reflect.DeepEqual(now, s.entriesOf(s.disks)) {
		if err := s.write(now); err != nil {
			return nil, nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disks = next
	for i, c := range list {
		next[i].Path = c.Path
		next[i].Tags = c.Tags
		next[i].Journal = c.Journal
		next[i].Store = c.Store
		next[i].StoreFor = c.StoreFor
		next[i].Closed = ""
		next[i].Overcommit = c.Overcommit
		clock.Signal(next[i].wake)
	}
	return added, dropped, nil
}

// SetDraining durably marks a disk as one that takes no new copies, or reverts that.
func (s *Set) SetDraining(name string, on bool) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	flag := &s.dataDraining
	if d := s.find(name); d != nil {
		flag = &d.Draining
	} else if name != Data {
		return fmt.Errorf("%w: server %s has no disk %s", ErrUnknown, s.o.Server, name)
	}
	set := func(to bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		*flag = to
	}
	was, before := *flag, s.entriesOf(s.disks)
	set(on)
	err := s.remember(s.disks, before)
	if err != nil {
		set(was)
	}
	s.wakeRescuer()
	return err
}

// Draining returns the names of the disks that are being drained. It does no disk I/O.
func (s *Set) Draining() (names []string) {
	for _, r := range s.entriesOf(s.all()) {
		if r.Draining {
			names = append(names, r.Name)
		}
	}
	return names
}

// Tags returns the sorted tags of all disks. It does no disk I/O.
func (s *Set) Tags() (tags []string) {
	for _, d := range s.all() {
		now, _ := s.current(d)
		tags = append(tags, now.Tags...)
	}
	slices.Sort(tags)
	return slices.Compact(tags)
}

// Several reports whether the server has disks other than Data.
func (s *Set) Several() bool { return len(s.all()) > 0 }

// List measures the disks, and returns them in the order of the configuration. Data comes last, and only if it takes
// new copies or holds an image. List waits a moment at most for each disk.
func (s *Set) List() (list []Disk) {
	for _, d := range s.all() {
		list = append(list, s.measure(d))
	}
	if data := s.data(); data.Closed == "" || s.dataHoldsImage() {
		list = append(list, data)
	}
	return list
}

// Known returns the disks like List, but without measuring them, so their Space may be stale or zero. It does no I/O on
// any disk but Data.
func (s *Set) Known() (list []Disk) {
	for _, d := range s.all() {
		now, _ := s.current(d)
		list = append(list, now)
	}
	if data := s.unmeasuredData(); data.Closed == "" || s.dataHoldsImage() || slices.ContainsFunc(s.Found(), func(f Found) bool { return f.Disk == Data }) {
		list = append(list, data)
	}
	return list
}

// Get measures and returns the named disk, or false if there is none.
func (s *Set) Get(name string) (Disk, bool) {
	s.mu.Lock()
	d := s.find(name)
	s.mu.Unlock()
	switch {
	case d != nil:
		return s.measure(d), true
	case name == Data:
		return s.data(), true
	}
	return Disk{}, false
}

// At measures and returns the disk whose directory or thin pool is place (see Config.Place). It does not consider Data.
func (s *Set) At(place string) (Disk, bool) {
	for _, d := range s.all() {
		if now, _ := s.current(d); now.Place() == place {
			return s.measure(d), true
		}
	}
	return Disk{}, false
}

func (s *Set) current(d *disk) (Disk, *gate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return d.Disk, d.gate
}

func (s *Set) measure(d *disk) Disk {
	now, g := s.current(d)
	c := now.Config
	if space, err := Ask(g.Try, func() (Space, error) { return s.spaceOf(d, &c) }); err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		d.Space = space
		now.Space = space
	}
	return now
}

// spaceOf returns a disk's free and total space. It measures the images' subdirectory, so that it fails on an empty
// mount point instead of measuring the file system below.
func (s *Set) spaceOf(d *disk, c *Config) (space Space, err error) {
	if d.lvm != nil {
		space.FreeBytes, space.TotalBytes, err = d.lvm.Space(c.Pool)
		return space, err
	}
	return s.o.Host.Space(imageDirOf(c.Path, s.idOf(d)))
}

// data measures and returns the disk Data. That disk has no periodic probe; see unlisted.go.
func (s *Set) data() Disk {
	d := s.unmeasuredData()
	var err error
	if s.o.Pool.IsZero() {
		d.Space, err = s.o.Host.Space(s.dir)
	} else {
		d.FreeBytes, d.TotalBytes, err = s.o.LVM.Space(s.o.Pool)
	}
	if err != nil {
		d.Condition = Condition{Failed, err.Error(), finding.Manual("look for the cause in the server's log")}
	}
	return d
}

func (s *Set) unmeasuredData() Disk {
	d := Disk{Config: Config{Name: Data, Pool: s.o.Pool}, Condition: Condition{State: OK}}
	if s.o.Pool.IsZero() {
		d.Path = s.dir
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	d.Draining = s.dataDraining
	if slices.ContainsFunc(s.disks, func(d *disk) bool { return d.Closed == "" }) {
		d.Closed = "replaced by [[disk]] tables"
	}
	return d
}

// Troubles returns, for each disk that needs the operator, the problem and the next step. It does no disk I/O.
func (s *Set) Troubles() (why []string, next []client.Advice) {
	for _, d := range s.all() {
		switch now, _ := s.current(d); {
		case now.Draining && (now.State == Failed || now.State == Hung):
			why, next = append(why, now.Err().Error()), append(next, replacementAdvice(s.o.Server, &now.Config))
		case now.State != OK:
			why, next = append(why, now.Err().Error()), append(next, now.Next)
		case now.Closed != "":
			why = append(why, fmt.Sprintf("disk %s at %s holds copies, but has no [[disk]] table", now.Name, now.Place()))
			next = append(next, finding.Manual(pod.Reload("put its table back")))
		}
	}
	return why, next
}

func (s *Set) end(d *disk, why error) {
	s.mu.Lock()
	stop := d.stop
	g := d.gate
	s.mu.Unlock()
	if stop != nil {
		stop()
	}
	g.giveUp(why)
	s.o.Stores.Detach(s.idOf(d), why)
}

// Close stops the probes and sweeps. It does not wait for calls that are stuck on a hung disk.
func (s *Set) Close() {
	for _, d := range s.all() {
		s.end(d, ErrStopping)
	}
	s.watchers.Wait()
}
