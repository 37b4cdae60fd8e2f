package busy

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
)

const (
	// sentMax is how many bytes the hosts may send for each that is needed. It includes headers and heartbeats.
	sentMax = 1.1
	// lookEvery is the interval at which the oracle asks all servers for their status.
	lookEvery = 500 * time.Millisecond
)

// The kinds of harm that load must never do.
const (
	excluded  = "a copy was excluded"
	takenOver = "a master was replaced, or a slave tried to replace it"
	moved     = "a client was moved"
	closed    = "a link was closed"
	suspended = "a volume was called suspended"
)

// harmInLog has the log's messages that show harm. It catches what begins and ends between two looks at the status.
var harmInLog = map[string]string{
	replica.NoteWithout:    excluded,
	replica.NoteOnContinue: excluded,
	replica.NoteTakesOver:  takenOver,
	replica.NoteAsks:       takenOver,
	"client continues":     moved,
	"link down":            closed,
}

// oracle watches a site in which nothing fails. It has no exemption.
type oracle struct {
	s      *site
	before map[[2]string]view     // by server and volume
	open   []*peertest.Connection // the links and the clients' tunnels
	sent   int64                  // before the load
	copied int64                  // the bytes that are needed beyond those of load.trips

	quit, done chan struct{}
	harm       map[string][]string // by kind, what shows it; owned by runWatch until done is closed
	seen       map[string]bool     // what harm has, without the times
}

// watch waits until the site is healthy, and begins to watch it.
func (s *site) watch() *oracle {
	s.t.Helper()
	s.settle()
	o := &oracle{s: s, before: map[[2]string]view{}, open: s.net.Connections(), sent: s.sent(),
		quit: make(chan struct{}), done: make(chan struct{}), harm: map[string][]string{}, seen: map[string]bool{}}
	for _, v := range s.views() {
		o.before[[2]string{v.server, v.Name}] = v
	}
	s.running.Go(o.runWatch)
	return o
}

// settle waits until the site is healthy, and the connections that only opened the volumes have ended.
func (s *site) settle() {
	s.t.Helper()
	s.awaitHealthy()
	time.Sleep(time.Second)
	s.restartLog()
}

func (o *oracle) runWatch() {
	defer close(o.done)
	for {
		select {
		case <-o.s.ctx.Done():
			return
		case <-o.quit:
			o.look()
			return
		case <-time.After(lookEvery):
			o.look()
		}
	}
}

// look compares the status and the connections with those before the load.
func (o *oracle) look() {
	for _, v := range o.s.views() {
		who := fmt.Sprintf("%s on %s", v.Name, v.server)
		if v.Last == 0 { // `member add` has prepared this server, which does not have the volume yet
			continue
		}
		if v.State == client.StateSuspended {
			o.found(suspended, who, v.Reason+"; next: "+v.Next)
		}
		was, ok := o.before[[2]string{v.server, v.Name}]
		if !ok { // a new member
			continue
		}
		if v.Epoch != was.Epoch || v.Master != was.Master {
			o.found(takenOver, who, fmt.Sprintf("the master is %q in epoch %s, and was %q in epoch %s", v.Master, v.Epoch, was.Master, was.Epoch))
		}
		if slices.ContainsFunc(was.InSync, func(id string) bool { return !slices.Contains(v.InSync, id) }) {
			o.found(excluded, who, fmt.Sprintf("only %v are in sync: %s", v.InSync, v.Reason))
		}
		if !slices.EqualFunc(writersOf(v), writersOf(was), time.Time.Equal) {
			o.found(moved, who, "the status no longer shows the same writers")
		}
	}
	open := o.s.net.Connections()
	for _, c := range o.open {
		if !slices.Contains(open, c) {
			o.found(closed, fmt.Sprintf("a connection from %s to %s", c.From, c.To), "it was open before the load")
		}
	}
}

// writersOf returns when each writer has connected.
func writersOf(v view) (since []time.Time) {
	for _, c := range v.Clients {
		if !c.ReadOnly {
			since = append(since, c.Since)
		}
	}
	return since
}

func (o *oracle) found(kind, who, what string) {
	if !o.seen[kind+who] {
		o.seen[kind+who] = true
		o.harm[kind] = append(o.harm[kind], fmt.Sprintf("%8.3f %s: %s", time.Since(o.s.began).Seconds(), who, what))
	}
}

// judge stops the guests, and fails the test if the load has cost anything but time.
func (o *oracle) judge() {
	s := o.s
	s.t.Helper()
	if s.t.Failed() { // the queues of a faulty server may take minutes to drain
		s.setRates(0)
	}
	func() {
		defer o.reportHarm() // also if a write is never answered
		s.stop(s.guests...)
	}()
	needed := o.copied
	for _, g := range s.guests {
		written, _ := progress(g)
		needed += written * int64(g.trips())
	}
	// Lifting the limits also brings out what still waits in the queues.
	took := time.Since(s.began)
	s.setRates(0)
	s.awaitHealthy()
	time.Sleep(100 * time.Millisecond)
	sent := s.sent() - o.sent
	written, slowest := progress(s.guests...)
	summary := fmt.Sprintf("the hosts sent %.3f bytes for each that was needed: %.1f MiB for %.1f MiB of writes in %.1f s, of which the slowest took %.1f s",
		float64(sent)/float64(needed), float64(sent)/mib, float64(written)/mib, took.Seconds(), slowest.Seconds())
	if float64(sent) > sentMax*float64(needed) {
		s.t.Errorf("%s; want at most %v\n%s", summary, sentMax, s.counters())
	} else {
		s.t.Log(summary)
	}
	if s.t.Failed() {
		s.t.Log(s.excerpt())
	}
	s.checkData()
}

// reportHarm ends the watch, and fails the test with the first examples of each kind of harm.
func (o *oracle) reportHarm() {
	const examples = 3
	o.s.t.Helper()
	close(o.quit)
	<-o.done
	for message, kind := range harmInLog {
		o.harm[kind] = append(o.harm[kind], o.s.logged(`msg="`+message)...)
	}
	for _, kind := range slices.Sorted(maps.Keys(o.harm)) {
		if signs := slices.Sorted(slices.Values(o.harm[kind])); len(signs) > 0 {
			o.s.t.Errorf("%s, although nothing has failed. The first of %d signs:\n%s", kind, len(signs), strings.Join(signs[:min(examples, len(signs))], "\n"))
		}
	}
}

// counters returns each host's traffic and the sums of its volumes' counters, which hint at who has sent what twice.
func (s *site) counters() string {
	sums := map[string]map[string]uint64{}
	for _, h := range s.hosts {
		sums[h.name] = map[string]uint64{}
	}
	for _, v := range s.views() {
		for name, n := range v.Counters {
			if n > 0 {
				sums[v.server][name] += n
			}
		}
	}
	var lines []string
	for _, h := range s.hosts {
		lines = append(lines, fmt.Sprintf("%s: sent %.1f MiB, received %.1f MiB, %v", h.name, float64(h.Sent())/mib, float64(h.Received())/mib, sums[h.name]))
	}
	return "--- since the servers' start\n" + strings.Join(lines, "\n")
}

// addMember gives the volume of a guest, which may be writing, one more copy. ended reports whether that is over.
func (o *oracle) addMember(g *guest, name string) (ended func() bool) {
	s := o.s
	s.t.Helper()
	s.notef("%s gets a copy on %s", g.volume, name)
	master := s.host(g.master()).operator
	before, _ := progress(g)
	_, err := master.Member(s.ctx, g.volume, client.MemberRequest{Server: name, Role: client.RoleCopy})
	if err != nil {
		s.t.Errorf("%s cannot get a copy on %s, although nothing has failed: %v", g.volume, name, err)
		return func() bool { return true }
	}
	// The copy needs the volume's content once. From now on, the guest's writes make one more trip.
	g.copies += name
	o.copied += int64(len(g.acked)) - before
	return func() bool {
		status, err := master.LocalStatusOf(s.ctx, g.volume)
		s.must(err)
		return slices.Contains(status.Volume(g.volume).InSync, name)
	}
}
