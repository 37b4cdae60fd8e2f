package reclaim

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

// server has a disk that shows freed space only when the test says so. Ample is 512 MiB, and Scarce 160 MiB.
type server struct {
	*Reclaimer
	free, freed int64
	given       []string
	removed     []*holding
}

// holding is a source of parts of one size.
type holding struct {
	s           *server
	name        string
	class       Class
	parts, size int64
	stuck       bool
}

func (h *holding) Offers() []Offer {
	return []Offer{{Class: h.class, InLog: h.class == History, Bytes: h.parts * h.size, Give: func() bool {
		if !h.stuck {
			h.parts, h.s.freed, h.s.given = h.parts-1, h.s.freed+h.size, append(h.s.given, h.name)
			h.s.Freed(h.size)
		}
		return !h.stuck
	}}}
}

func newServer(free int64, holdings ...holding) *server {
	s := &server{free: free}
	s.Reclaimer = New(func() Disk { return Disk{Free: s.free, Reserve: 64 * mib, Need: 80 * mib} }, func() {})
	for _, h := range holdings {
		h.s = s
		s.hold(&h)
	}
	return s
}

// hold adds a source. The removed volumes of a store are one.
func (s *server) hold(h *holding) {
	if h.class != Removed {
		s.Add(h)
		return
	}
	s.removed = append(s.removed, h)
	s.SetRemoved(s)
}

func (s *server) Offers() (list []Offer) {
	for _, h := range s.removed {
		list = append(list, h.Offers()...)
	}
	return list
}

// want lets d pass, and checks what was given up meanwhile.
func (s *server) want(t *testing.T, d time.Duration, want string) {
	t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(s.Check())
	}
	if got := strings.Join(s.given, " "); got != want {
		t.Errorf("%q went, want %q", got, want)
	}
	s.given, s.free, s.freed = nil, s.free+s.freed, 0
	s.Disk()
}

func TestAllVolumesGiveInOneOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(600*mib,
			holding{name: "tiny", class: Removed, parts: 1, size: 4096},
			holding{name: "removed", class: Removed, parts: 3, size: 20 * mib},
			holding{name: "automatic", class: Automatic, parts: 1, size: 20 * mib},
			holding{name: "quiet", class: History, parts: 1, size: 30 * mib},
			holding{name: "busy", class: History, parts: 3, size: 20 * mib},
			holding{name: "former", class: Former, parts: 1, size: 10 * mib})
		s.want(t, time.Minute, "")
		s.free = 490 * mib
		s.want(t, 5*time.Second, "former busy")
		s.free = 200 * mib
		s.want(t, 5*time.Second, "busy quiet busy automatic")
		s.free = 130 * mib
		s.want(t, time.Second, "")
		s.want(t, 5*time.Second, "removed removed")
		s.free = 0
		s.want(t, time.Minute, "removed")
	})
}

func TestFormerCopyStaysWhileItCostsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(200*mib, holding{name: "former", class: Former, parts: 1, size: 100 * mib}, holding{name: "removed", class: Removed, parts: 1, size: 100 * mib})
		s.want(t, time.Minute, "")
		s.free = 100 * mib
		s.want(t, 5*time.Second, "former")
	})
}

func TestStuckVolumeIsPassedOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(500*mib, holding{name: "hung", class: History, parts: 1, size: 90 * mib, stuck: true}, holding{name: "other", class: History, parts: 2, size: 20 * mib})
		s.want(t, 5*time.Second, "other")
	})
}

func TestNothingGoesForASaveThatCannotFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(600*mib, holding{name: "history", class: History, parts: 4, size: 20 * mib}, holding{name: "removed", class: Removed, parts: 1, size: 900 * mib})
		if s.MakeSpace(600*mib, Automatic) || len(s.given) > 0 {
			t.Errorf("600 MiB fit, or %v went for them", s.given)
		}
		if !s.MakeSpace(470*mib, Automatic) || len(s.given) != 2 {
			t.Errorf("470 MiB do not fit after %v went", s.given)
		}
	})
}

func TestCreditEndsWhenTheSpaceShowsOrNever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(100 * mib)
		s.Disk()
		s.Freed(50 * mib)
		if s.free += 30 * mib; s.Disk().Free != 150*mib {
			t.Errorf("%d bytes count as free, want 150 MiB", s.Disk().Free)
		}
		for range 100 {
			time.Sleep(time.Second)
			s.Freed(mib)
		}
		if got := s.Disk().Free; got != 141*mib {
			t.Errorf("%d bytes count as free, want 130 MiB and the last 11", got)
		}
	})
}

func TestWarningComesLongBeforeSnapshotsFillTheDisk(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct {
		free, named, automatic int64
		atRisk                 bool
	}{
		{200 * gib, 10 * gib, 0, false},
		{90 * gib, 10 * gib, 0, true},
		{200 * gib, 500 * gib, 0, true},
		{2 * gib, 10 * gib, 300 * gib, false},
		{0, 4096, 0, false},
	} {
		o := Outlook{Disk: Disk{Free: c.free, Total: 1000 * gib, Reserve: 200 * mib, Need: 272 * mib}}
		o.Add("small", 1, false)
		o.Add("large", c.automatic, true)
		if o.Add("large", c.named, false); o.AtRisk() != c.atRisk || o.Largest != "large" {
			t.Errorf("%+v: at risk: %v, %+v", c, o.AtRisk(), o)
		}
	}
}

func TestVolumeThatIsRemovedFromAFullDiskGetsTheGraceToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(90 * mib)
		s.want(t, time.Minute, "")
		s.hold(&holding{s: s, name: "removed", class: Removed, parts: 1, size: 20 * mib})
		s.want(t, time.Second, "")
		s.want(t, 5*time.Second, "removed")
	})
}

func TestStoresOfOneFileSystemGiveInOneOrder(t *testing.T) {
	for name, c := range map[string]struct {
		neighbour Disk
		want      string
	}{
		"SameSpace": {Disk{Free: 150 * mib}, "history"},
		"OwnQuota":  {Disk{Free: 900 * mib}, "removed"},
		"Hung":      {Disk{Free: 150 * mib, Stale: true}, "removed"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer(150*mib, holding{name: "removed", class: Removed, parts: 1, size: 20 * mib})
				s.on.New("other", func() Disk { return c.neighbour }, func() {}).Add(&holding{s: s, name: "history", class: History, parts: 1, size: 20 * mib})
				s.want(t, 5*time.Second, c.want)
			})
		})
	}
}

func TestEachDiskOfAStoreGivesOnlyWhatLiesOnIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow, fast := newServer(0), newServer(0)
		slow.SetLog(fast.Reclaimer)
		slow.Add(&holding{s: fast, name: "history", class: History, parts: 1, size: 20 * mib})
		slow.hold(&holding{s: slow, name: "removed", class: Removed, parts: 1, size: 20 * mib})
		fast.want(t, 5*time.Second, "history")
		slow.want(t, 0, "")
		slow.Add(&holding{s: slow, name: "history", class: History, parts: 1, size: 20 * mib})
		slow.want(t, 5*time.Second, "removed")
	})
}

func TestDiskThatDoesNotAnswerLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(0, holding{name: "removed", class: Removed, parts: 1, size: 20 * mib})
		s.measure = func() Disk { return Disk{Stale: true} }
		s.want(t, time.Minute, "")
	})
}
