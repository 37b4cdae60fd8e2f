package busy

import (
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// fullLinks returns what the status at a server says about full links.
func (s *site) fullLinks(name string) (reasons []string) {
	s.t.Helper()
	status, err := s.host(name).operator.ClusterStatus(s.ctx, "")
	s.must(err)
	for _, found := range status.Findings {
		if found.Kind == finding.FullLink {
			reasons = append(reasons, found.Text)
		}
	}
	return reasons
}

func TestStatusNamesTheFullLinkItsRateAndItsVolumes(t *testing.T) {
	const rateKiB = 800
	want := regexp.MustCompile(`^its link to c is full at (\d+)[.\d]* KiB/s, .* filled by vm1 \(9\d%\), vm0 \(\d%\)$`)
	inSite(t, shape{servers: "abc"}, func(s *site) {
		s.addGuests(1, load{copies: "ac", at: "a", size: 4 * kib, depth: 1, rest: 200 * time.Millisecond})
		s.addGuests(1, load{copies: "ac", at: "a", size: 64 * kib, depth: 32})
		s.addGuests(1, load{copies: "ab", at: "a", size: 64 * kib, depth: 1, rest: 50 * time.Millisecond})
		s.settle()
		s.host("c").SetRates(rateKiB*kib, rateKiB*kib)
		start(s.guests...)
		time.Sleep(15 * time.Second)
		got := s.fullLinks("a")
		if len(got) != 1 || !want.MatchString(got[0]) {
			t.Fatalf("got %q, want one that matches %s", got, want)
		}
		if rate, _ := strconv.Atoi(want.FindStringSubmatch(got[0])[1]); rate < rateKiB*9/10 || rate > rateKiB*11/10 {
			t.Errorf("got %q, want about %d KiB/s", got[0], rateKiB)
		}
		s.stop(s.guests...)
		s.await("the status names no full link", time.Second, func() bool { return len(s.fullLinks("a")) == 0 })
	})
}

func TestCopyRateCapsANewCopyButNoClient(t *testing.T) {
	const copyRate, content = mib, 12 * mib
	inSite(t, shape{servers: "abc", copyRate: copyRate}, func(s *site) {
		growing := s.addGuests(1, load{copies: "a", at: "a", size: 4 * kib, depth: 1, spare: content})[0]
		busy := s.addGuests(1, load{copies: "ab", at: "a", size: 256 * kib, depth: 1, rest: 50 * time.Millisecond})[0]
		o := s.watch()
		start(busy)
		s.await("the new copy is in sync", lookEvery, o.addMember(growing, "b"))
		if took, want := time.Since(s.began), takes(content, copyRate); took < want*8/10 || took > want*3/2 {
			t.Errorf("the copy has taken %v, want about %v", took, want)
		}
		s.wantThroughput("the clients", 4*copyRate, busy)
		o.judge()
	})
}
