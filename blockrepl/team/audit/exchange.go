package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a written line, a new link, a timer, or a query. Does: fetches the lines that this server lacks, and asks
// other servers to fetch its own. Goes to: store.go on both servers.

const (
	// promptCopies is how many servers are asked to copy a line as soon as it is written.
	promptCopies = 2
	// copyAgain is the pause before a server that has failed to copy is asked again.
	copyAgain = 5 * time.Second
	// exchangeEvery is how often a server offers its whole trail to the next promptCopies of the peers that may lack a part.
	exchangeEvery = time.Minute
	// pageBytes is the length at which a Page ends.
	pageBytes = 1 << 20
	// fetchWait bounds the time for fetching from one server. The pages that have arrived by then are kept.
	fetchWait = 5 * time.Second
	// loadWait bounds how long a peer's call waits for a server that is still reading its trail.
	loadWait = time.Second / 2
)

// Cluster is a Trail's way to the other servers.
type Cluster interface {
	// Peers returns the other servers, beginning with the one that follows this server in the order of ids.
	Peers() []Peer
	// IsRetired reports whether a server has left the cluster for good.
	IsRetired(server string) bool
	// Fetch calls ServeFetch on a peer.
	Fetch(ctx context.Context, from record.ServerID, q Want) (Page, error)
	// Offer calls ServeOffer on a peer.
	Offer(ctx context.Context, to record.ServerID, q Offer) error
}

// Peer is another server.
type Peer struct {
	ID     record.ServerID
	Linked bool
	Door   bool
}

// Offer asks a server to fetch the lines that the caller has written.
type Offer struct {
	// Whole also offers the lines that the caller has copied from other servers.
	Whole bool `json:"whole,omitempty"`
}

// Want asks a server for the lines that the caller lacks.
type Want struct {
	After position `json:"after,omitempty"`
	// Except names the servers whose lines the caller fetches from those servers themselves.
	Except []string `json:"except,omitempty"`
}

// Page is the answer to a Want.
type Page struct {
	Lines   []byte `json:"lines,omitempty"` // as in a file
	More    bool   `json:"more,omitempty"`
	Writer  string `json:"writer"`            // names the answering server's data directory
	Trouble string `json:"trouble,omitempty"` // why that server cannot write its trail
}

func (t *Trail) addExchangeJobs() {
	t.exchangeJob = t.o.Jobs.Add(jobs.Kind{Name: "spread audit trail", Routine: true, Every: exchangeEvery, Gap: time.Second}, t.exchange)
	for rank := range t.copyJobs {
		// Each copy has its own job, so that a silent server does not hold up the other copy.
		t.copyJobs[rank] = t.o.Jobs.Add(jobs.Kind{Name: "copy audit trail", Routine: true}, func(ctx context.Context) error {
			t.offer(ctx, rank)
			return nil // the status already shows a server that is away
		})
	}
}

// LinkUp tells the trail that a link has come up, over which there may be lines to copy.
func (t *Trail) LinkUp() {
	t.linked.Store(true)
	t.exchangeJob.Wake()
}

func (t *Trail) wakeCopyJobs() {
	for _, j := range t.copyJobs {
		j.Wake()
	}
}

// holders returns the peers that keep a copy of the whole trail, and can be asked now.
func (t *Trail) holders() []Peer {
	return slices.DeleteFunc(t.o.Cluster.Peers(), func(p Peer) bool { return p.Door || !p.Linked })
}

// offer asks the holder of that rank to fetch this server's lines.
func (t *Trail) offer(ctx context.Context, rank int) {
	t.mu.Lock()
	count := t.written
	if t.isStuckLocked() {
		count = t.accepted
	}
	t.mu.Unlock()
	copied := false
	if holders := t.holders(); rank < len(holders) {
		copied = t.o.Cluster.Offer(ctx, holders[rank].ID, Offer{}) == nil
		if !copied {
			t.copyJobs[rank].Pause(copyAgain)
		}
	}
	t.update(func() {
		t.offered[rank] = count
		if copied {
			t.safe = max(t.safe, count)
			t.slowPeers = false
		}
	})
}

// ServeOffer fetches the lines that the calling server offers, and returns once they are on this disk.
func (t *Trail) ServeOffer(ctx context.Context, from record.ServerID, q Offer) error {
	var except []string
	for _, p := range t.o.Cluster.Peers() {
		if p.ID != from && !q.Whole {
			except = append(except, p.ID.String())
		}
	}
	_, err := t.fetch(ctx, from, except)
	return err
}

// ServeFetch returns the lines that another server lacks.
func (t *Trail) ServeFetch(q Want) (Page, error) {
	if err := t.flush(loadWait); err != nil {
		return Page{}, err
	}
	unwritten := t.unwritten() // before the store is read, so that no line falls between the two
	page := Page{Writer: t.writer}
	if err := t.Trouble(); err != nil {
		page.Trouble = err.Error()
	}
	has := position{}
	maps.Copy(has, q.After)
	cutoff := t.cutoff()
	for s := range t.store.position() {
		has[s] = max(has[s], cutoff)
		if slices.Contains(q.Except, s.server()) {
			has[s] = math.MaxInt64
		}
	}
	blocks, _ := t.store.snapshot()
	// The beginnings go first, because an entry can end only a beginning that is known.
	for _, b := range slices.Concat(blocks[beginnings], blocks[changes], blocks[refusals]) {
		if !b.last.isAhead(has) {
			continue
		}
		if len(page.Lines) >= pageBytes {
			page.More = true
			return page, nil
		}
		lines, err := t.store.linesOf(b)
		if err != nil {
			return Page{}, err
		}
		for i := range lines {
			if l := &lines[i]; l.number > has[l.stream] {
				page.Lines = l.appendTo(page.Lines)
			}
		}
	}
	for _, q := range unwritten {
		if len(page.Lines) >= pageBytes {
			page.More = true
			break
		}
		if q.number > has[q.stream] {
			page.Lines = q.appendTo(page.Lines)
		}
	}
	return page, nil
}

// fetch copies from a peer the lines that this server lacks, but for those of the servers in except. It returns the
// last page.
func (t *Trail) fetch(ctx context.Context, from record.ServerID, except []string) (page Page, err error) {
	if !t.await(time.Now().Add(loadWait), func() bool { return t.loaded }) {
		return page, fmt.Errorf("server %s has not read its audit trail yet", t.o.Server)
	}
	ctx, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	for page.More = true; page.More && err == nil; {
		after := t.store.position()
		maps.DeleteFunc(after, func(s stream, _ int64) bool { return slices.Contains(except, s.server()) })
		if page, err = t.o.Cluster.Fetch(ctx, from, Want{after, except}); err != nil {
			break
		}
		var lines []line
		for row := range bytes.Lines(page.Lines) {
			if l, ok := parseLine(row); ok {
				lines = append(lines, l)
			}
		}
		err = t.keep(ctx, lines)
	}
	return page, err
}

// keep has the write job store lines that come from elsewhere, and waits for it.
func (t *Trail) keep(ctx context.Context, lines []line) error {
	if len(lines) == 0 {
		return nil
	}
	if err := t.Trouble(); err != nil {
		return fmt.Errorf("server %s cannot store them: %w", t.o.Server, err)
	}
	page := &copied{lines, make(chan error, 1)}
	t.update(func() { t.received = append(t.received, page) })
	t.writeJob.Wake()
	select {
	case err := <-page.done:
		return err
	case <-ctx.Done():
		t.update(func() { t.received = slices.DeleteFunc(t.received, func(c *copied) bool { return c == page }) })
		return fmt.Errorf("server %s is still copying them", t.o.Server)
	}
}

// exchange is the step of exchangeJob.
func (t *Trail) exchange(ctx context.Context) error {
	if err := t.flush(loadWait); err != nil {
		return nil // the status shows a disk that hangs, and the next step tries again
	}
	last := t.store.position()
	if len(last) == 0 {
		return nil
	}
	t.spread(ctx, last)
	if !t.o.Door && t.mayEndLeft() {
		t.gather(ctx)
	}
	t.update(func() { t.expiring = true })
	t.writeJob.Wake()
	return nil
}

// spread offers the whole trail, which ends at last, to the next few holders that may lack a part of it. Once every
// holder has it, nothing is sent until there is a new line or a new link.
func (t *Trail) spread(ctx context.Context, last position) {
	if linked := t.linked.Swap(false); linked {
		clear(t.spreadTo) // the linked server may have lost its data directory
	}
	behind := slices.DeleteFunc(t.holders(), func(p Peer) bool { return !last.isAhead(t.spreadTo[p.ID]) })
	for range min(promptCopies, len(behind)) {
		to := behind[t.turn%len(behind)].ID
		t.turn++
		if err := t.o.Cluster.Offer(ctx, to, Offer{Whole: true}); err == nil { // otherwise a later step tries again
			t.spreadTo[to] = last
		}
	}
}

// mayEndLeft reports whether gather might end a command of a lost server. It cannot while a server is away.
func (t *Trail) mayEndLeft() bool {
	if slices.ContainsFunc(t.o.Cluster.Peers(), func(p Peer) bool { return !p.Linked }) {
		return false
	}
	_, open := t.store.snapshot()
	stale := t.o.Wall().Add(-10 * exchangeEvery).UnixMicro()
	return slices.ContainsFunc(open, func(b beginning) bool { return !b.ended && b.stream.writer() != t.writer && b.number < stale })
}

// gathered is the result of gather.
type gathered struct {
	writers map[string]string // of the servers that have answered, by their names
	missing []gap
}

// gap says that entries may be missing. why may name paths and addresses.
type gap struct{ what, why string }

var errNoLink = errors.New("there is no link to it")

// gather fetches from each peer its own lines, and those of the servers that do not answer.
func (t *Trail) gather(ctx context.Context) gathered {
	peers := t.o.Cluster.Peers()
	asked := slices.DeleteFunc(slices.Clone(peers), func(p Peer) bool { return !p.Linked })
	pages, failures := t.fetchAll(ctx, asked)
	if len(failures) > 0 { // the others may have the lines of a server that is linked but silent
		var later map[record.ServerID]error
		pages, later = t.fetchAll(ctx, slices.DeleteFunc(asked, func(p Peer) bool { return failures[p.ID] != nil }))
		maps.Copy(failures, later)
	}
	g := gathered{writers: map[string]string{t.o.Server.String(): t.writer}}
	unwritten := func(server record.ServerID, why string) {
		g.missing = append(g.missing, gap{fmt.Sprintf("server %s cannot write its newest entries", server), why})
	}
	if err := t.Trouble(); err != nil {
		unwritten(t.o.Server, err.Error())
	}
	for _, p := range peers {
		if !p.Linked {
			failures[p.ID] = errNoLink
		}
		switch page := pages[p.ID]; {
		case failures[p.ID] != nil:
			g.missing = append(g.missing, gap{fmt.Sprintf("the newest entries of server %s may be missing", p.ID), failures[p.ID].Error()})
		default:
			g.writers[p.ID.String()] = page.Writer
			if page.Trouble != "" {
				unwritten(p.ID, page.Trouble)
			}
		}
	}
	if len(failures) == 0 { // otherwise a server that is away may have the end of such a command
		t.endLeft(ctx, g.writers)
	}
	return g
}

// fetchAll fetches from several peers at once. Each sends the lines of all servers but the other peers in the list.
func (t *Trail) fetchAll(ctx context.Context, peers []Peer) (map[record.ServerID]Page, map[record.ServerID]error) {
	pages := map[record.ServerID]Page{}
	failures := map[record.ServerID]error{}
	var names []string
	for _, p := range peers {
		names = append(names, p.ID.String())
	}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for i, p := range peers {
		calls.Go(func() {
			page, err := t.fetch(ctx, p.ID, slices.Concat(names[:i], names[i+1:]))
			mu.Lock()
			defer mu.Unlock()
			pages[p.ID] = page
			if err != nil {
				failures[p.ID] = err
			}
		})
	}
	calls.Wait()
	return pages, failures
}

// endLeft ends the commands whose server has been retired, or has come back with another data directory. Every server
// derives the same line from a beginning, so it does not matter how many do this.
func (t *Trail) endLeft(ctx context.Context, writers map[string]string) {
	var lines []line
	_, open := t.store.snapshot()
	for _, b := range open {
		present, answers := writers[b.stream.server()]
		lost := answers && present != b.stream.writer() || !answers && t.o.Cluster.IsRetired(b.stream.server())
		if lost && !b.ended {
			lines = append(lines, line{stream: stream(b.stream.writer() + "/" + leftKind), number: b.number, id: b.id, entry: unfinished(b.entry)})
		}
	}
	_ = t.keep(ctx, lines) // after an error the commands stay among the unfinished ones
}
