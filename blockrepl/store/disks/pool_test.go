package disks

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// fakePool has logical volumes with the ids of these disks. The real one runs in TestRecipeThinPoolsAsDisks.
type fakePool struct {
	uuid            string
	inPool, inGroup []string
	failure         error
}

func (p fakePool) UUID() (string, error) { return p.uuid, nil }

func (p fakePool) Disks() (inPool, inGroup []string, err error) {
	return p.inPool, append(p.inGroup, p.inPool...), p.failure
}

// withPools returns the Set of a server that has just started, before its first probes.
func withPools(t *testing.T, o Options, names ...string) *Set {
	s := newSet(o)
	for _, name := range names {
		s.disks = append(s.disks, s.newDisk(Config{Name: name, Pool: lvm.Name{VG: "vg", LV: name}}))
	}
	known, err := readDiskEntries(o.Host, o.DataDir)
	must(t, err)
	for _, r := range known {
		s.recall(r)
	}
	return s
}

func linkInto(t *testing.T, o Options, d *disk, id string) (handle string) {
	handle = datadir.ImageFile(o.DataDir, d.Name)
	must(t, os.Symlink(lvm.LinkFor(d.Pool, d.Name, id, 0), handle))
	return handle
}

func TestPoolsFindTheirImagesAfterTheListOfDisksIsLost(t *testing.T) {
	o, _ := onFiles(t)
	s := withPools(t, o, "empty", "p1", "p2")
	ids := []string{fmt.Sprintf("%012x", 1), fmt.Sprintf("%012x", 2)}
	handles := []string{linkInto(t, o, s.disks[1], ids[0]), linkInto(t, o, s.disks[2], ids[1])}
	for i, d := range s.disks {
		if s.identifyPool(d, fakePool{uuid: d.Name, failure: errors.New("lvm fails")}) == nil {
			t.Errorf("pool %s got an id without an answer from LVM", d.Name)
		}
		must(t, s.identifyPool(d, fakePool{uuid: d.Name, inPool: ids[max(i-1, 0):i], inGroup: ids}))
	}
	for i, handle := range handles {
		if at := s.Locate(handle); at.Disk != s.disks[i+1].Name || at.Lost {
			t.Errorf("%s is at %+v", handle, at)
		}
	}
}

func TestPoolThatIsCreatedAgainIsAReplacement(t *testing.T) {
	for name, c := range map[string]struct {
		now                    func(id []string) fakePool
		empty, noUUID, replace bool // noUUID: as 0.3.0 has left the data directory
	}{
		"the same, before its first logical volume": {now: func([]string) fakePool { return fakePool{uuid: "old"} }},
		"created again":               {now: func([]string) fakePool { return fakePool{uuid: "new"} }, replace: true},
		"drained, and created again":  {now: func([]string) fakePool { return fakePool{uuid: "new"} }, empty: true, replace: true},
		"renamed":                     {now: func(id []string) fakePool { return fakePool{uuid: "new", inGroup: id} }},
		"upgraded":                    {now: func(id []string) fakePool { return fakePool{uuid: "old", inPool: id} }, noUUID: true},
		"drained, and upgraded":       {now: func([]string) fakePool { return fakePool{uuid: "old"} }, empty: true, noUUID: true},
		"created again, and upgraded": {now: func([]string) fakePool { return fakePool{uuid: "new"} }, noUUID: true, replace: true},
	} {
		o, _ := onFiles(t)
		s := withPools(t, o, "p")
		must(t, errors.Join(s.identifyPool(s.disks[0], fakePool{uuid: "old"}), s.SetDraining("p", true)))
		id, handle := s.disks[0].ID, ""
		if !c.empty {
			handle = linkInto(t, o, s.disks[0], id)
		}
		if c.noUUID {
			must(t, os.Remove(s.poolsPath()))
		}
		s = withPools(t, o, "p")
		d := s.disks[0]
		must(t, s.identifyPool(d, c.now([]string{id})))
		if d.ID != id != c.replace || d.Draining == c.replace || s.Locate(handle).Lost != (c.replace && !c.empty) {
			t.Errorf("%s: id %s after %s, draining %v, image at %+v", name, d.ID, id, d.Draining, s.Locate(handle))
		}
		if c.replace && !c.empty {
			must(t, s.identifyPool(d, fakePool{uuid: "old", inPool: []string{id}}))
			if s.Locate(handle).Lost {
				t.Errorf("%s: the image is lost although its pool has returned", name)
			}
		}
	}
}

// Bug: a renamed pool that was added under a second name got the id of the first name.
func TestPoolDoesNotTakeTheIDOfAnotherDisk(t *testing.T) {
	o, _ := onFiles(t)
	s := withPools(t, o, "second", "first")
	second, first := s.disks[0], s.disks[1]
	must(t, s.identifyPool(first, fakePool{uuid: "old"}))
	handle := linkInto(t, o, first, first.ID)
	renamed := fakePool{uuid: "old", inPool: []string{first.ID}}
	err := s.identifyPool(second, renamed)
	if e, ok := errors.AsType[*Error](err); !ok || e.State != Wrong || second.ID != "" {
		t.Errorf("while the first name uses an image, the second has the id %q, and the error is %v", second.ID, err)
	}
	if got := s.checkPoolID(second, renamed); fmt.Sprint(got) != fmt.Sprint(err) {
		t.Errorf("the check finds %v, and the server %v", got, err)
	}
	unknown := fmt.Sprintf("%012x", 1) // as after the loss of DATA/disks
	linkInto(t, o, second, unknown)
	if own, err := s.ownIDs(second, []string{first.ID, unknown}, nil); err != nil || fmt.Sprint(own) != "["+unknown+"]" {
		t.Errorf("a pool that also has images of its own has the ids %v, and the error is %v", own, err)
	}
	must(t, os.Remove(handle))
	must(t, s.identifyPool(second, renamed))
	if second.ID == "" || second.ID == first.ID {
		t.Errorf("the ids are %q and %q", first.ID, second.ID)
	}
	linkInto(t, o, first, first.ID)
	second.poolUUID = "" // as after a restart
	if err := errors.Join(s.identifyPool(second, renamed), s.checkPoolID(second, renamed)); err != nil {
		t.Errorf("a pool whose UUID is recorded is refused: %v", err)
	}
}

// The probes of a disk and of its clone can both find that no disk has the id yet.
func TestOnlyOneOfTwoProbesGetsAnID(t *testing.T) {
	o, _ := onFiles(t)
	s, id := withPools(t, o, "disk", "clone"), fmt.Sprintf("%012x", 1)
	must(t, s.identify(s.disks[0], id))
	if err := s.identify(s.disks[1], id); err == nil || s.disks[1].ID != "" {
		t.Errorf("the clone has the id %q, and the error is %v", s.disks[1].ID, err)
	}
}

func TestPoolsOfVersion1AreRead(t *testing.T) {
	o, _ := onFiles(t)
	s := newSet(o)
	must(t, os.WriteFile(s.poolsPath(), []byte(`{"version": 1, "content": {"uuids": {"0123456789ab": "u"}}, "sum": "e7752ca4286d4328"}`), 0o600))
	if got := s.readPools(); got["0123456789ab"] != "u" {
		t.Errorf("got %v", got)
	}
}
