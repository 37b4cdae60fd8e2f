package busy

import (
	"testing"
	"time"
)

// The first load fills no link, and so shows that the oracle raises no false alarm.
func TestLoadCostsOnlyTime(t *testing.T) {
	for _, c := range []struct {
		name    string
		volumes int
		load    load
		rate    int64         // of all links, in bytes a second
		links   func(s *site) // changes that; may be nil
		lasts   time.Duration // then the writes in flight end
	}{
		{
			name: "links with room to spare", volumes: 4, rate: 8e6, lasts: 6 * time.Second,
			load: load{copies: "abc", at: "d", size: 32 * kib, depth: 2, rest: 200 * time.Millisecond},
		},
		{
			name: "forty volumes at one master", volumes: 40, rate: 1.5e6, lasts: 10 * time.Second,
			load: load{copies: "abc", at: "a", size: 256 * kib, depth: 1, rest: 500 * time.Millisecond},
		},
		{
			name: "forty volumes at a slave", volumes: 40, rate: 1.5e6, lasts: 10 * time.Second,
			load: load{copies: "abc", at: "b", size: 256 * kib, depth: 1, rest: 500 * time.Millisecond},
		},
		{
			name: "forty volumes through a door", volumes: 40, rate: 1.5e6, lasts: 10 * time.Second,
			load: load{copies: "abc", at: "d", size: 256 * kib, depth: 1, rest: 500 * time.Millisecond},
		},
		{
			name: "32 writes in flight and a slow slave", volumes: 1, rate: 30e6, lasts: 15 * time.Second,
			load:  load{copies: "abc", at: "a", size: mib, depth: 32},
			links: func(s *site) { s.host("c").SetRates(1.25e6, 1.25e6) },
		},
		{
			name: "a long queue", volumes: 1, rate: 0, lasts: 15 * time.Second,
			load: load{copies: "abc", at: "a", size: 256 * kib, depth: 64},
			links: func(s *site) {
				s.host("a").SetRates(1.5e6, 0)
				s.host("a").SetQueue(time.Second)
			},
		},
		{
			name: "writes of 8 MiB", volumes: 1, rate: 3.75e6, lasts: 6 * time.Second,
			load: load{copies: "abc", at: "a", size: 8 * mib, depth: 1},
		},
		{name: "one write of 32 MiB at the master", volumes: 1, rate: 1.5e6, load: load{copies: "abc", at: "a", size: 32 * mib, depth: 1}},
		{name: "one write of 32 MiB at a slave", volumes: 1, rate: 2.5e6, load: load{copies: "abc", at: "b", size: 32 * mib, depth: 1}},
		{name: "one write of 32 MiB through a door", volumes: 1, rate: 2.5e6, load: load{copies: "abc", at: "d", size: 32 * mib, depth: 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			inSite(t, shape{servers: "abcd"}, func(s *site) {
				s.addGuests(c.volumes, c.load)
				// A bystander, which only shares the links.
				s.addGuests(1, load{copies: "abc", at: "a", size: 4 * kib, depth: 1, rest: time.Second})
				o := s.watch()
				s.setRates(c.rate)
				if c.links != nil {
					c.links(s)
				}
				start(s.guests...)
				time.Sleep(c.lasts)
				o.judge()
			})
		})
	}
}

func TestQuietVolumeWaitsASecondAndOneWriteAtMost(t *testing.T) {
	const rate = 2e6
	for _, c := range []struct {
		name       string
		neighbours int
		load       load // of each neighbour. The quiet volume has the same servers
	}{
		{"small writes", 39, load{copies: "abc", at: "a", size: 16 * kib, depth: 16}},
		{"large writes", 12, load{copies: "abc", at: "a", size: mib, depth: 1}},
		{"one deep queue", 1, load{copies: "abc", at: "a", size: 256 * kib, depth: 32}},
		{"at a slave", 12, load{copies: "abc", at: "b", size: 256 * kib, depth: 4}},
		{"through a door", 12, load{copies: "abc", at: "d", size: 256 * kib, depth: 4}},
	} {
		t.Run(c.name, func(t *testing.T) {
			inSite(t, shape{servers: "abcd"}, func(s *site) {
				neighbours := s.addGuests(c.neighbours, c.load)
				quiet := s.addGuests(1, load{copies: c.load.copies, at: c.load.at, size: 4 * kib, depth: 1, rest: 300 * time.Millisecond})[0]
				o := s.watch()
				s.setRates(rate)
				start(s.guests...)
				time.Sleep(8 * time.Second)
				s.stop(quiet)
				s.wantPrompt("the quiet volume", takes(c.load.size*c.load.trips(), rate), quiet)
				s.wantThroughput("the neighbours", rate/int64(len(c.load.copies)-1)/2, neighbours...)
				o.judge()
			})
		})
	}
}

// wantPrompt fails the test if a write of the guests has taken longer than a second plus one write of a neighbour.
func (s *site) wantPrompt(who string, oneWrite time.Duration, guests ...*guest) {
	s.t.Helper()
	_, slowest := progress(guests...)
	if slowest > time.Second+oneWrite {
		s.t.Errorf("a write of %s has taken %v, want at most a second plus the %v of one neighbour's write", who, slowest, oneWrite)
		return
	}
	s.t.Logf("the slowest write of %s took %v", who, slowest)
}

// wantThroughput fails the test if the guests have written fewer bytes a second than least.
func (s *site) wantThroughput(who string, least int64, guests ...*guest) {
	s.t.Helper()
	written, _ := progress(guests...)
	rate := int64(float64(written) / time.Since(s.began).Seconds())
	if rate < least {
		s.t.Errorf("%s have written %d kB/s, want at least %d kB/s, which is half of what the links carry", who, rate/1000, least/1000)
		return
	}
	s.t.Logf("%s wrote %d kB/s", who, rate/1000)
}
