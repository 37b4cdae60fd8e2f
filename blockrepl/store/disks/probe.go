package disks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: a timer. Does: checks a disk's label, and writes one block to it. Goes to: the disk's gate, which
// releases the images' callers, and the Rescuer. A disk has one probe at a time, however long that hangs.

// Times in multiples of peer_timeout.
const (
	firstProbeTimeouts = 2  // how long a start or a reload waits for a new disk's first probe
	hangTimeouts       = 5  // after which a probe counts as hung; the master waits as long for a hung journal
	slowTimeouts       = 30 // the same, while fsyncs of images on the disk still complete, or after a step of its journal's move
	poolTimeouts       = 5  // between probes of an unusable thin pool, since each runs lvm
)

const (
	probeName  = ".probe"
	probeBytes = 4096
)

// probeResult is a disk's condition and space, as one probe has found them.
type probeResult struct {
	Condition
	Space
}

// runProbes watches a disk until ctx ends.
func (s *Set) runProbes(ctx context.Context, d *disk) {
	probed := sync.OnceFunc(func() { close(d.probed) })
	for {
		f, ok := s.awaitProbe(ctx, d)
		if !ok {
			return
		}
		s.note(ctx, d, f)
		probed()
		wait := s.o.PeerTimeout / 2
		if d.lvm != nil && f.State != OK {
			wait = poolTimeouts * s.o.PeerTimeout
		}
		if !sleep(ctx, wait, d.wake) {
			return
		}
	}
}

// awaitProbe runs one probe of the disk, and waits for its result. If the probe takes too long, it marks the disk as
// hung and keeps waiting. It counts ticks instead of reading the clock, so that a pause of the whole process is not
// taken for a hang.
func (s *Set) awaitProbe(ctx context.Context, d *disk) (probeResult, bool) {
	now, g := s.current(d)
	steps, moving := s.o.Stores.MoveSteps(now.ID), false
	done := make(chan probeResult, 1)
	go func() { done <- s.probe(ctx, d, &now.Config) }()
	tick := time.NewTicker(s.o.PeerTimeout)
	defer tick.Stop()
	for ticks, quiet, syncs := 0, 0, g.syncs.Load(); ; {
		select {
		case f := <-done:
			return f, true
		case <-ctx.Done():
			return probeResult{}, false
		case <-tick.C:
		}
		ticks++
		quiet++
		if g.syncs.Load() != syncs {
			quiet = 0
			syncs = g.syncs.Load()
		}
		if n := s.o.Stores.MoveSteps(s.idOf(d)); n > steps {
			steps, moving, ticks = n, true, 0
			s.noteMove(d)
		}
		if quiet == hangTimeouts && !moving || ticks == slowTimeouts {
			s.note(ctx, d, probeResult{Condition: Condition{Hung, now.Place() + " does not answer", repairAdvice(s.o.Server, &now.Config)}})
		}
	}
}

// noteMove marks a disk that is not in use yet as Busy. That is no failure, so it is not reported as a change.
func (s *Set) noteMove(d *disk) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d.State != OK && d.gate.running.Load() == 0 { // with an abandoned call the disk still hangs
		d.Condition = Condition{Busy, "its journal is being moved", finding.Manual("wait, and keep both places of the journal mounted")}
	}
}

func repairAdvice(server string, c *Config) client.Advice {
	return finding.Advise("look for the cause in the kernel's log; the server uses the disk again once it works. To give it up: %v",
		finding.Asserting("you give the disk up", finding.Run("disk drain", server+"/"+c.Name)))
}

// replacementAdvice takes the place of repairAdvice once the operator has given the disk up.
func replacementAdvice(server string, c *Config) client.Advice {
	replace := howToReplace(c.Path)
	if !c.Pool.IsZero() {
		replace = "create the pool again"
	}
	return finding.Advise("once `%s` says that the disk can be pulled, %s; or %s",
		finding.Run("disk drain", server+"/"+c.Name).Text, replace, pod.Reload("remove its [[disk]] table"))
}

// note sets the disk's condition to a probe's result. A disk that works again is not used before its abandoned calls
// have ended, because one of them may still write.
func (s *Set) note(ctx context.Context, d *disk, f probeResult) {
	s.mu.Lock()
	was := d.Condition
	g := d.gate
	if ctx.Err() != nil || f.State == OK && was.State != OK && g.running.Load() > 0 {
		s.mu.Unlock()
		return
	}
	d.Condition = f.Condition
	if f.State != OK {
		g.giveUp(d.Err())
		s.o.Stores.Detach(d.ID, d.Err())
	} else {
		d.Space = f.Space
		if was.State != OK {
			d.gate = newGate()
		}
	}
	now := d.Disk
	reported := d.reported
	d.reported = f.State
	s.mu.Unlock()
	if reported != f.State {
		s.o.Changed(now)
	}
	if was.State != f.State {
		s.wakeRescuer()
		s.requestSweep(d)
	}
}

func (s *Set) probe(ctx context.Context, d *disk, c *Config) (f probeResult) {
	var err error
	if d.lvm != nil {
		f.Condition, err = s.probePool(d, c)
	} else {
		f.Condition, err = s.probeDir(ctx, d, c)
	}
	if err == nil && f.State == OK {
		f.Space, err = s.spaceOf(d, c)
	}
	if (f.State == Missing || errors.Is(err, fs.ErrNotExist)) && s.wiped(d, c) {
		return s.recreateImageDir(d, c)
	}
	if err == nil && f.State == OK && d.lvm == nil {
		err = s.o.Stores.Attach(*c, s.idOf(d))
	}
	if errors.Is(err, ErrStopping) {
		was, _ := s.current(d)
		return probeResult{was.Condition, was.Space}
	}
	if err != nil {
		f.Condition = s.failure(c, err)
	}
	if f.State != OK {
		return f
	}
	s.findDrives(d, c, f.FileSystem)
	if was, _ := s.current(d); was.State != OK { // the disk begins to work: search it before any copy gets a new image there
		d.searched.Store(false)
		d.examined.Store(false)
		s.noteMount(d, c, f.FileSystem)
	}
	s.scanPinned(d)
	if !d.examined.Load() {
		d.examined.Store(s.scanFound(d) == nil) // the next probe tries again; a full data directory must not fail the disk
	}
	return f
}

func (s *Set) failure(c *Config, err error) Condition {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Condition
	}
	next := repairAdvice(s.o.Server, c)
	switch {
	case errors.Is(err, fs.ErrPermission) && pod.Inside(): // the Helm chart's user has only a uid
		next = finding.Advise("give %s and its content to the server's user, as in: chown -R 65532 %s", c.Path, units.ShellWord(c.Path))
	case errors.Is(err, fs.ErrPermission):
		next = finding.Advise("give %s and its content to the server's user, as in: chown -R blockrepl %s", c.Path, units.ShellWord(c.Path))
	case errors.Is(err, syscall.EROFS) && pod.Inside():
		next = finding.Advise("if the node's kernel log shows errors, repair the file system and mount it again; otherwise make %s writable in the Helm value servers.volumeMounts", c.Path)
	case errors.Is(err, syscall.EROFS):
		next = finding.Advise("if the kernel's log shows errors, repair the file system and mount it again; otherwise add ReadWritePaths=%s with `systemctl edit blockrepl`, and restart the server", c.Path)
	case errors.Is(err, syscall.ENOTDIR):
		next = finding.Manual(pod.Reload("correct its path"))
	}
	return Condition{Failed, err.Error(), next}
}

func (s *Set) probeDir(ctx context.Context, d *disk, c *Config) (Condition, error) {
	want, others := s.expected(d)
	seen, err := readDiskDir(s.o.Host, c.Path)
	if err != nil || ctx.Err() != nil {
		return Condition{}, cmp.Or(err, ctx.Err())
	}
	v := s.judgeDir(want, c.Path, &seen, others)
	if v.relabel {
		v, err = s.writeLabel(want, c.Path, others)
	}
	if err != nil || v.State != "" {
		return v.Condition, err
	}
	if v.id != want.ID {
		if err := s.identify(d, v.id); err != nil {
			return Condition{}, err
		}
	}
	if seen.has(markerName) || seen.has(adoptName) { // a marker that stayed would also admit the next disk or server
		if err := removeAll(s.o.Host, filepath.Join(c.Path, markerName), filepath.Join(c.Path, adoptName)); err != nil {
			return Condition{}, err
		}
	}
	dir := imageDirOf(c.Path, v.id)
	if err = writeProbe(s.o.Host, filepath.Join(dir, probeName)); errors.Is(err, fs.ErrNotExist) {
		return Condition{Missing, dir + " does not exist", finding.Advise("put the directory back; if its images are lost, type: rm %s && touch %s", shellPath(c.Path, labelName), shellPath(c.Path, markerName))}, nil
	}
	return Condition{State: OK}, err
}

// expected returns the label that a disk should have, and the places of the other disks.
func (s *Set) expected(d *disk) (want label, others map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	others = map[string]string{}
	for _, o := range s.disks {
		if o != d {
			others[o.Name] = o.Place()
		}
	}
	return label{s.o.Cluster, s.o.Server, d.Name, d.ID}, others
}

func (s *Set) drawID() string { return fmt.Sprintf("%012x", s.o.Rand()>>16) }

// writeLabel writes the disk's label file into dir. It first judges dir again under a file lock, because another disk
// name or another server may be configured with the same directory.
func (s *Set) writeLabel(want label, dir string, others map[string]string) (verdict, error) {
	lock, err := s.o.Host.Lock(filepath.Join(dir, labelName+".lock"))
	if errors.Is(err, datadir.ErrInUse) {
		return verdict{Condition: Condition{Wrong, dir + " is being labeled as another disk", finding.Manual("give each disk a directory of its own")}}, nil
	}
	if err != nil {
		return verdict{}, err
	}
	defer lock.Close() // nothing was written
	seen, err := readDiskDir(s.o.Host, dir)
	v := judge(want, dir, &seen, others)
	if err != nil || !v.relabel {
		return v, err
	}
	if v.id == "" {
		v.id = s.drawID()
	}
	want.ID = v.id
	if !seen.has(dirPrefix + v.id) {
		err = s.o.Host.MkdirAll(imageDirOf(dir, v.id))
	}
	if err == nil {
		err = WriteSealed(s.o.Host, filepath.Join(dir, labelName), want)
	}
	return v, err
}

// identify durably records id as the id of disk d. The images under the disk's previous id count as lost from then on.
// If id belongs to a replaced disk, the images under id stop counting as lost.
func (s *Set) identify(d *disk, id string) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	all := s.entriesOf(s.disks)
	i := slices.IndexFunc(all, func(r diskEntry) bool { return r.Name == d.Name })
	if s.find(d.Name) != d {
		return ErrUnknown
	}
	r := &all[i]
	if other := holderOf(all, id); other != nil { // two probes have found the id at the same time, on a disk and on its clone
		return &Error{d.Name, Condition{Wrong, fmt.Sprintf("%s has the id of disk %s", r.Place, other.Name), finding.Manual("wait for the next probe of the disk")}}
	}
	if r.ID != "" {
		r.Former = append(slices.Clone(r.Former), r.ID)
		r.Draining = false
	}
	r.ID = id
	forgetReturned(all)
	r.Former = r.Former[max(0, len(r.Former)-formerMax):]
	if err := s.write(all); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if d.State == OK { // the disk was exchanged between two probes
		d.gate.giveUp(&Error{d.Name, Condition{State: Missing, Why: "it was replaced"}})
		s.o.Stores.Detach(d.ID, d.gate.Err())
		d.gate = newGate()
	}
	d.ID = id
	for _, entry := range all {
		if other := s.find(entry.Name); other != nil { // Data has an entry, but is not among the disks
			other.former = entry.Former
		}
	}
	d.Draining = r.Draining
	d.searched.Store(false)
	d.examined.Store(false)
	return nil
}

// writeProbe tests a disk by overwriting and syncing one block in place, which needs no commit of the file system's
// journal. A full disk is no error here, because package space handles that.
func writeProbe(files datadir.Files, path string) error {
	f, err := files.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = files.Create(path)
	}
	if err == nil {
		if _, err = f.WriteAt(make([]byte, probeBytes), 0); err == nil {
			err = syncData(f)
		}
		err = cmp.Or(err, f.Close())
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return nil
	}
	return err
}

// sleep waits for d or a signal on wake. It returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	case <-wake:
	}
	return ctx.Err() == nil
}
