package disks

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// Comes from: the probe of a disk that is a thin pool. Does: activates and reads the pool, and finds out whether it is
// still the one that the disk had. Goes to: the disk's state and id.
//
// A pool has no label. The names of its logical volumes hold the disk's id, and DATA/pools holds the pool's UUID, which
// also identifies an empty one. Unlike a directory it needs no marker: nobody creates a pool by forgetting to mount one.

// poolsFile is the content of DATA/pools, which holds the UUID of each disk that is a thin pool.
type poolsFile struct {
	UUIDs map[string]string `json:"uuids"` // by the id of the disk
}

func (s *Set) poolsPath() string { return filepath.Join(s.o.DataDir, "pools") }

// thinPool is the part of an lvm.Store that identifies its pool.
type thinPool interface {
	UUID() (string, error)
	Disks() (inPool, inGroup []string, err error)
}

func (s *Set) probePool(d *disk, c *Config) (Condition, error) {
	err := d.lvm.Activate()
	if _, total, unmeasured := d.lvm.Space(c.Pool); err == nil && unmeasured == nil && total == 0 {
		return Condition{}, fmt.Errorf("thin pool %s is in the state Fail", c.Pool)
	}
	switch {
	case errors.Is(err, lvm.ErrUnprivileged):
		return Condition{Failed, err.Error(), finding.Manual("grant the privileges for LVM, and restart the server")}, nil
	case errors.Is(err, lvm.ErrInactive):
		return Condition{Failed, err.Error(), finding.Manual("correct the cause that lvm names, see lvmthin(7); the server then activates the pool by itself")}, nil
	case err != nil:
		return Condition{Missing, err.Error(), finding.Manual("attach the disk of the pool, or create the pool again if it is lost; the server notices either by itself")}, nil
	}
	if err := d.lvm.Probe(c.Pool); err != nil {
		return Condition{}, err
	}
	return Condition{State: OK}, s.identifyPool(d, d.lvm)
}

// poolFacts holds the facts from which judgePool decides which disk id a thin pool has.
type poolFacts struct {
	want       string // the disk's id; "" if it was never seen
	uuid, knew string // the pool's UUID now, and the one recorded for want ("" if none)
	inGroup    []string
	inPool     []string // the disk ids in the names of this server's logical volumes, except those of other disks
	linked     []string // the disk ids that handles refer to, except those of other disks
}

// judgePool returns the disk id that a thin pool has, or "" if it needs a new one. The disk's images under any other id
// count as lost.
func judgePool(p poolFacts) string {
	if p.want != "" && (p.uuid == p.knew || slices.Contains(p.inGroup, p.want)) { // images also work in a renamed pool
		return p.want
	}
	for _, id := range p.inPool { // an earlier pool has returned, or DATA/disks was lost
		if slices.Contains(p.linked, id) {
			return id
		}
	}
	if p.want == "" && len(p.inPool) > 0 { // a new data directory reuses the id, because the old one may return and expect it
		return p.inPool[0]
	}
	if p.knew == "" && !slices.Contains(p.linked, p.want) {
		return p.want
	}
	return ""
}

// identifyPool gives disk d a new id if its thin pool was replaced. It runs lvm only if the pool's UUID differs from
// the recorded one.
func (s *Set) identifyPool(d *disk, pool thinPool) (err error) {
	var p poolFacts
	if p.uuid, err = pool.UUID(); err != nil || p.uuid == d.poolUUID {
		return err
	}
	want, _ := s.expected(d)
	p.want = want.ID
	p.knew = s.readPools()[want.ID]
	if p.uuid != p.knew {
		if p.inPool, p.inGroup, err = pool.Disks(); err != nil {
			return err
		}
		if p.inPool, err = s.ownIDs(d, p.inPool, p.inGroup); err != nil {
			return err
		}
	}
	for path, l := range s.scan() {
		if at, _, _ := s.locate(l); isHandle(path) && l.id != "" && (at.Disk == "" || at.Disk == want.Name) {
			p.linked = append(p.linked, l.id)
		}
	}
	id := judgePool(p)
	if id == "" {
		id = s.drawID()
	}
	if id != p.want {
		if err := s.identify(d, id); err != nil {
			return err
		}
	}
	if err := s.rememberPool(id, p.uuid); err != nil { // a full data directory must not fail the disk
		s.o.Logger.Debug("the pool's UUID is not saved; the next probe tries again", "disk", want.Name, "err", err)
		return nil
	}
	d.poolUUID = p.uuid
	return nil
}

// ownIDs returns inPool without the ids of this server's other disks. It refuses the pool of disk d if the data directory
// links only to other disks' images in it, as after the pool was renamed. Disk d would look empty, and the operator might
// destroy it.
func (s *Set) ownIDs(d *disk, inPool, inGroup []string) (own []string, err error) {
	now, _ := s.current(d)
	known, linked := s.entriesOf(s.all()), map[string]bool{}
	for _, l := range s.scan() {
		linked[l.id] = true
	}
	var user *diskEntry
	for _, id := range inPool {
		if other := holderOf(known, id); other == nil || id == now.ID {
			own = append(own, id)
		} else if linked[id] {
			user = other
		}
	}
	if user == nil || slices.Contains(inGroup, now.ID) || slices.ContainsFunc(own, func(id string) bool { return linked[id] }) {
		return own, nil
	}
	why := fmt.Sprintf("%s holds images of disk %s, whose pool is %s", now.Place(), user.Name, user.Place)
	next := finding.Manual("if you have renamed pools, rename them back (lvrename, vgrename); " + pod.Reload("restore the earlier [[disk]] tables"))
	return nil, &Error{now.Name, Condition{Wrong, why, next}}
}

// checkPoolID returns the refusal that identifyPool would return for the pool of disk d, and changes nothing. It returns nil
// if lvm does not answer, because a user without privileges may run the check.
func (s *Set) checkPoolID(d *disk, pool thinPool) error {
	if uuid, err := pool.UUID(); err == nil && uuid == s.readPools()[s.idOf(d)] {
		return nil
	}
	inPool, inGroup, err := pool.Disks()
	if err != nil {
		return nil
	}
	_, err = s.ownIDs(d, inPool, inGroup)
	return err
}

// readPools returns the thin pools' UUIDs by disk id, from DATA/pools. It returns nil if the file cannot be read; a
// pool is then identified only by the names of its logical volumes.
func (s *Set) readPools() map[string]string {
	if m, _ := ReadSealed[poolsFile](s.o.Host, s.poolsPath()); m != nil {
		return m.UUIDs
	}
	return nil
}

// rememberPool durably records a pool's UUID, and forgets those of the disks that are gone.
func (s *Set) rememberPool(id, uuid string) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	was := s.readPools()
	now := map[string]string{id: uuid}
	for _, r := range s.entriesOf(s.disks) {
		if r.ID != id && was[r.ID] != "" {
			now[r.ID] = was[r.ID]
		}
	}
	if maps.Equal(was, now) {
		return nil
	}
	return WriteSealed(s.o.Host, s.poolsPath(), poolsFile{now})
}
