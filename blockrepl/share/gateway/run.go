package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// Comes from: the program that offers its host as a gateway. Does: sends the reports on all shares, and passes the answers
// on. Goes to: worker.go, which has one goroutine for each share.

// StopTimeout bounds the time from the end of Run's context until Run returns.
const StopTimeout = election.ReleaseTimeout + 5*time.Second

const (
	// reportTimeout bounds a report. A later answer could renew no lease.
	reportTimeout = election.Lease
	// newsGap is the least time between two reports, so that the news of many shares travel together.
	newsGap = 20 * time.Millisecond
	// reportsMax bounds the reports that wait for their answer. News may use only newsMax of them, so that a slow master
	// cannot hold up the regular reports.
	reportsMax = 12
	newsMax    = 4
	// handOverWait bounds how long a gateway that stops waits for its successors, once it has released its volumes.
	handOverWait = 5 * time.Second
	// cleanUpWait bounds how long the first report waits for the host's CleanUp.
	cleanUpWait = 5 * time.Second
)

var afterFailedCleanUp = backoff.Between(time.Second, time.Minute)

// afterRefusal spaces the requests that a server keeps refusing, because each refusal is an entry of its audit trail.
var afterRefusal = backoff.Between(election.ReportEvery, time.Minute)

// Options configures Run.
type Options struct {
	Name   string // of the gateway; "" means the id of its server
	Host   Host
	Client *client.Client // of the gateway's server, with an admin's rights
	Logger *slog.Logger   // may be nil; if it comes from notice.Tap, the reports carry its notices
	// Serves selects the shares that this gateway may serve. If it is nil, those are the shares with an address.
	Serves func(Share) bool
	// Defined, if not nil, is called with all shares of the cluster, at the start and after each change. It must not block.
	Defined func([]Share)
	// Ready, if not nil, is called once, after the server has answered the first report.
	Ready func()
	// Alive, if not nil, is called at least once a second while the gateway's main loop runs, as a watchdog needs.
	Alive func()
}

// CheckName returns an error unless name is valid as Options.Name.
func CheckName(name string) error {
	if name == "" {
		return nil
	}
	return election.CheckName(name)
}

// gateway is the state of Run. Only Run's goroutine changes it, and Options.Name is final before the first worker starts.
type gateway struct {
	Options
	process uint64
	began   time.Time
	active  sync.WaitGroup // all goroutines

	news     chan struct{}         // a report is due at once
	answers  chan answer           // has room for reportsMax
	verdicts chan election.Verdict // from the goroutines that judge proposals

	workers map[string]*worker // by the id of the volume
	digest  string             // of the definitions that the workers have
	// number counts the reports, and newest is the number of the newest one that was answered.
	number, newest uint64
	inFlight       int
	sentAt         time.Duration
	pause          time.Duration // between two reports while the server refuses them
	trouble        string        // the error of the last report
	judging        map[uint64]bool
	judged         []election.Verdict
	stopping       bool
}

// answer is the end of a report.
type answer struct {
	request election.Request
	sentAt  time.Duration
	reply   election.Reply
	err     error
}

// Run offers the host as a gateway until ctx ends. It then releases its shares, waits until other gateways serve them, and
// returns within StopTimeout. It fails only if a share cannot be released at the stop. A server that does not answer is
// no error.
func Run(ctx context.Context, o Options) error {
	if err := CheckName(o.Name); err != nil {
		return err
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Serves == nil {
		o.Serves = func(s Share) bool { return s.Address.IsValid() }
	}
	g := &gateway{
		Options: o, process: rand.Uint64(), began: time.Now(), workers: map[string]*worker{}, judging: map[uint64]bool{},
		news: make(chan struct{}, 1), answers: make(chan answer, reportsMax), verdicts: make(chan election.Verdict),
	}
	waiting, endWait := context.WithTimeout(ctx, cleanUpWait)
	defer endWait()
	g.active.Go(func() { g.runCleanUp(ctx, endWait) })
	<-waiting.Done()
	work, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	g.active.Go(func() { g.runPrompts(work) })
	g.serve(work, ctx.Done(), func() bool { return false })
	return g.stop(work, cancel)
}

// runCleanUp repeats the host's CleanUp until it succeeds, or ctx ends. It calls tried after each attempt.
func (g *gateway) runCleanUp(ctx context.Context, tried func()) {
	for failures := 1; ; failures++ {
		err := g.Host.CleanUp(ctx)
		tried()
		notice.While(notice.About(g.Logger, notice.AllShares), err != nil && ctx.Err() == nil, "cannot clean up after the previous gateway; retrying", "err", err)
		if err == nil || ctx.Err() != nil {
			return
		}
		if !clock.Sleep(ctx, afterFailedCleanUp.After(failures)) {
			return
		}
	}
}

func (g *gateway) now() time.Duration { return time.Since(g.began) }

// serve sends reports and handles their answers, until end is closed or isDone reports true.
func (g *gateway) serve(ctx context.Context, end <-chan struct{}, isDone func() bool) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for hasNews := true; !isDone(); {
		if g.Alive != nil {
			g.Alive()
		}
		at := g.nextReportAt(hasNews)
		if g.now() >= at && g.inFlight < reportsMax {
			g.report(ctx)
			hasNews = false
			continue
		}
		timer.Reset(min(max(at-g.now(), newsGap/2), time.Second))
		select {
		case <-end:
			return
		case <-timer.C:
		case <-g.news:
			hasNews = true
		case a := <-g.answers:
			g.handle(ctx, &a)
		case verdict := <-g.verdicts:
			g.judged = append(g.judged, verdict)
			hasNews = true
		}
	}
}

func (g *gateway) nextReportAt(hasNews bool) time.Duration {
	switch {
	case g.number == 0:
		return 0
	case g.pause > 0:
		return g.sentAt + g.pause
	case hasNews && g.inFlight < newsMax:
		return g.sentAt + newsGap
	case len(g.workers) == 0 && g.trouble == "":
		return g.sentAt + election.IdleReportEvery
	}
	return g.sentAt + election.ReportEvery
}

// sortedWorkers returns the workers in a fixed order.
func (g *gateway) sortedWorkers() []*worker {
	return slices.SortedFunc(maps.Values(g.workers), func(a, b *worker) int { return cmp.Compare(a.volumeID, b.volumeID) })
}

// report sends a report on all shares, without waiting for its answer.
func (g *gateway) report(ctx context.Context) {
	g.number++
	g.inFlight++
	g.sentAt = g.now()
	a := answer{sentAt: g.sentAt}
	a.request.Sender = election.Sender{Gateway: g.Name, Process: g.process, Number: g.number, Stopping: g.stopping}
	a.request.Definitions = g.digest
	a.request.Verdicts = g.judged
	g.judged = nil
	for _, w := range g.sortedWorkers() {
		if w.hasEnded() {
			delete(g.workers, w.volumeID)
		} else if r, ok := w.report(g.number); ok {
			a.request.Reports = append(a.request.Reports, r)
		}
	}
	g.active.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, reportTimeout)
		defer cancel()
		a.err = g.Client.PostAsGateway(ctx, election.ReportPath, a.request, &a.reply)
		if a.err == nil && a.reply.Digest == "" { // an empty answer must not look like a cluster without shares
			a.err = errors.New("the server's answer is empty")
		}
		g.answers <- a
	})
}

// handle passes the answer to a report on to the workers.
func (g *gateway) handle(ctx context.Context, a *answer) {
	g.inFlight--
	orders := map[string]*election.Order{}
	if a.err == nil {
		for i := range a.reply.Orders {
			orders[a.reply.Orders[i].VolumeID] = &a.reply.Orders[i]
		}
	}
	for _, r := range a.request.Reports {
		if w := g.workers[r.VolumeID]; w != nil {
			w.obey(a.request.Number, a.sentAt, orders[r.VolumeID])
		}
	}
	for _, verdict := range a.request.Verdicts {
		delete(g.judging, verdict.ID) // if the verdict was lost, the server asks again
	}
	if a.request.Number < g.newest {
		return
	}
	g.noteTrouble(a.err)
	if a.err != nil || g.stopping {
		return
	}
	if g.newest == 0 {
		g.Name = a.reply.Gateway
		g.Logger.Info("the gateway reports to its server", "gateway", g.Name)
		if g.Ready != nil {
			g.Ready()
		}
	}
	g.newest = a.request.Number
	if a.reply.Digest != a.request.Definitions && a.reply.Digest != g.digest {
		g.digest = a.reply.Digest
		g.define(ctx, a.reply.Definitions)
	}
	for _, p := range a.reply.Proposals {
		g.beginToJudge(ctx, p)
	}
}

// isLasting reports whether a server will keep refusing a request until the operator changes something.
func isLasting(err error) bool {
	e, ok := errors.AsType[*client.CommandError](err)
	return ok && e.LacksRight != "" || client.IsPermanent(err)
}

func (g *gateway) noteTrouble(err error) {
	if isLasting(err) {
		g.pause = afterRefusal.Next(g.pause)
	} else {
		g.pause = 0
	}
	switch {
	case err != nil && err.Error() != g.trouble:
		g.trouble = err.Error()
		g.Logger.Warn("cannot report to the server; retrying", "err", err)
	case err == nil && g.trouble != "":
		g.trouble = ""
		g.Logger.Info("the server answers the reports again")
	}
}

// define gives each share that this gateway may serve a worker, and ends the other workers.
func (g *gateway) define(ctx context.Context, list []Share) {
	if g.Defined != nil {
		g.Defined(list)
	}
	defined := map[string]bool{}
	for _, s := range list {
		if !g.Serves(s) {
			continue
		}
		defined[s.VolumeID] = true
		if w := g.workers[s.VolumeID]; w != nil && w.redefine(s) {
			continue
		}
		w := newWorker(g, s)
		g.workers[s.VolumeID] = w
		g.active.Go(func() { w.run(ctx) })
	}
	for _, w := range g.sortedWorkers() {
		if !defined[w.volumeID] {
			w.tell(w.machine.Remove)
		}
	}
}

// runPrompts waits for the server's prompts, and turns each into a report. It ends with ctx.
func (g *gateway) runPrompts(ctx context.Context) {
	known := election.Prompts{Process: g.process}
	for pause := time.Duration(0); clock.Sleep(ctx, pause) && ctx.Err() == nil; {
		var got election.Prompts
		waiting, cancel := context.WithTimeout(ctx, election.WaitMax+reportTimeout)
		err := g.Client.PostAsGateway(waiting, election.WaitPath, known, &got)
		cancel()
		switch {
		case isLasting(err):
			pause = afterRefusal.Next(pause)
		case err != nil: // the reports log it
			pause = election.ReportEvery
			known.Count = 0 // the server may have restarted, and then needs a report
		case got.Count == known.Count:
			pause = newsGap
		default:
			pause = 0
			known.Count = got.Count
			clock.Signal(g.news)
		}
	}
}

// stop releases all shares, and reports until other gateways have them. cancel ends ctx.
func (g *gateway) stop(ctx context.Context, cancel func()) error {
	g.stopping = true
	g.pause = 0
	g.Logger.Info("the gateway stops, and hands its shares over")
	for _, w := range g.sortedWorkers() {
		w.tell(w.machine.Stop)
	}
	end, cancelEnd := context.WithTimeout(context.Background(), StopTimeout)
	defer cancelEnd()
	last := g.number + 1 // the first report that says that the gateway stops
	releasedAt := g.now()
	g.serve(ctx, end.Done(), func() bool {
		if len(g.unreleased()) > 0 {
			releasedAt = g.now()
		}
		return g.number >= last && g.inFlight == 0 && len(g.workers) == 0 || g.now()-releasedAt > handOverWait
	})
	left := g.unreleased()
	cancel()
	ended := make(chan struct{})
	go func() { // it stays behind if a call of the host hangs for good
		g.active.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-end.Done():
	}
	if len(left) > 0 {
		return fmt.Errorf("the release of these shares does not end, and the next start will clean up after them: %s", strings.Join(left, ", "))
	}
	return nil
}

// unreleased returns the names of the shares whose volumes this gateway still has.
func (g *gateway) unreleased() (names []string) {
	for _, w := range g.sortedWorkers() {
		if name, idle := w.isIdle(); !idle {
			names = append(names, name)
		}
	}
	return names
}
