package web

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

const (
	// pollEvery is how often the cluster is polled while a browser is connected.
	pollEvery = 2 * time.Second
	// pointsMax bounds the chart history to a quarter of an hour. The history is kept after a browser
	// disconnects.
	pointsMax = 450
	// eventsMax bounds the events on the page. eventsRead bounds the per-volume events that are merged into those, and
	// eventsSince bounds the age of the events.
	eventsMax   = 30
	eventsRead  = 3000
	eventsSince = 7 * 24 * time.Hour
)

// watch polls the cluster on behalf of all browsers, on demand and at most once per pollEvery.
type watch struct {
	status   func(context.Context) (client.ClusterStatus, error)
	events   *client.EventReader
	outdated atomic.Bool   // a command has changed the cluster since the last poll began
	lock     chan struct{} // a cancellable lock that guards the fields below
	now      sample
	recent   []client.StateChange // the events of single volumes, the newest last
	shown    []client.StateChange // the events on the page
}

// sample is the cluster at one moment. It is shared, and never changed.
type sample struct {
	at            time.Time
	status        client.ClusterStatus
	failure       string // why the poll has failed; the status then has only the names of the cluster and the server
	rates         map[string]overview.Rate
	servers       map[string]*client.ServerStatus
	recent, shown []client.StateChange // the events of single volumes, and the events on the page, as of this sample
	points        []point              // the chart history, the newest last; never changed, only replaced
}

// point is one sample of the charts. Unknown values are null.
type point struct {
	At           int64    `json:"at"` // Unix time
	Writes       *float64 `json:"writes"`
	Reads        *float64 `json:"reads"`
	WrittenBytes *float64 `json:"written"`
	ReadBytes    *float64 `json:"read"`
	Wait         *float64 `json:"wait"` // median wait of writes for the slowest server, in ms
	WaitP99      *float64 `json:"wait99"`
}

// newWatch returns a watch that polls within a server.
func newWatch(s Source) *watch {
	return newWatchOf(func(ctx context.Context) (client.ClusterStatus, error) { return s.PollStatus(ctx, ""), nil }, s.Events)
}

func newWatchOf(status func(context.Context) (client.ClusterStatus, error), events func(context.Context, client.EventQuery) (client.EventLog, error)) *watch {
	reader := client.NewEventReader(events, client.EventQuery{Since: time.Now().Add(-eventsSince)})
	return &watch{status: status, events: reader, lock: make(chan struct{}, 1)}
}

// current returns a sample of the cluster. It polls unless another browser has just done so.
func (w *watch) current(ctx context.Context) (sample, error) {
	if err := clock.Take(ctx, w.lock); err != nil {
		return sample{}, err
	}
	defer func() { <-w.lock }()
	if time.Since(w.now.at) < pollEvery && !w.outdated.Load() {
		return w.now, nil
	}
	w.poll(ctx)
	return w.now, ctx.Err()
}

// poll takes a new sample of the cluster.
func (w *watch) poll(ctx context.Context) {
	outdated := w.outdated.Swap(false)
	status, err := w.status(ctx)
	if err == nil {
		w.readEvents(ctx)
	}
	if ctx.Err() != nil {
		w.outdated.CompareAndSwap(false, outdated)
		return // discard the status, because a cancelled poll is incomplete
	}
	if err != nil {
		names := client.Status{Cluster: w.now.status.Cluster, Server: w.now.status.Server}
		w.now = sample{at: time.Now(), status: client.ClusterStatus{Status: names}, failure: err.Error(), points: w.now.points}
		return
	}
	for i := range status.ClusterVolumes {
		if v := &status.ClusterVolumes[i]; !isWritten(v) {
			v.Slowest = nil
		}
	}
	status.Servers = slices.SortedFunc(slices.Values(status.Servers), func(a, b client.ServerStatus) int { return client.ByNumber(a.Server, b.Server) })
	at := time.Now()
	var rates map[string]overview.Rate
	if took := at.Sub(w.now.at); took < 5*pollEvery { // otherwise the rate would average over a gap in polling
		rates = overview.RatesSince(&status, &w.now.status, took)
	}
	points := w.now.points
	if at.Unix() != w.now.at.Unix() { // at most one point per second, although a command causes an early poll
		points = append(slices.Clone(points), measure(at, &status, rates))
	}
	points = points[max(0, len(points)-pointsMax):]
	w.now = sample{at: at, status: status, rates: rates, servers: map[string]*client.ServerStatus{}, recent: w.recent, shown: w.shown, points: points}
	for i := range status.Servers {
		w.now.servers[status.Servers[i].Server] = &status.Servers[i]
	}
}

// readEvents adds the new events. After an error the next poll fetches the same events again.
func (w *watch) readEvents(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, commandWait)
	defer cancel()
	list, _, err := w.events.Next(ctx)
	if err == nil && len(list) > 0 {
		w.recent = append(w.recent, list...)
		w.recent = slices.Clone(w.recent[max(0, len(w.recent)-eventsRead):])
		w.shown = newestEvents(w.recent)
	}
}

// isWritten reports whether a volume has clients, and writes from clients. The pages show no latency for other volumes,
// because it would be that of the servers' own records, such as those of the volume's creation or of a snapshot.
func isWritten(v *client.ClusterVolume) bool {
	return slices.ContainsFunc(v.Served, func(s client.ServedStatus) bool { return s.Clients > 0 && s.Writes > 0 })
}

// away reports whether a server of the cluster is not known to run.
func (v *sample) away(server string) bool {
	s := v.servers[server]
	return s != nil && !s.Runs()
}

// newestEvents merges the events that report the same thing for several volumes, and returns the last eventsMax, newest
// first.
func newestEvents(list []client.StateChange) []client.StateChange {
	list = wording.Gather(list)
	slices.Reverse(list)
	return list[:min(len(list), eventsMax)]
}

// since returns the chart points that are later than at.
func (v *sample) since(at time.Time) []point {
	i := slices.IndexFunc(v.points, func(p point) bool { return p.At > at.Unix() })
	if i < 0 {
		return []point{}
	}
	return v.points[i:]
}

// measure returns one chart point: the total traffic of all volumes, and the longest median write latency among them.
func measure(at time.Time, s *client.ClusterStatus, rates map[string]overview.Rate) point {
	p := point{At: at.Unix()}
	if len(rates) > 0 {
		var sum overview.Rate
		for _, r := range rates {
			sum.Writes += r.Writes
			sum.Reads += r.Reads
			sum.WrittenBytes += r.WrittenBytes
			sum.ReadBytes += r.ReadBytes
		}
		p.Writes = &sum.Writes
		p.Reads = &sum.Reads
		p.WrittenBytes = &sum.WrittenBytes
		p.ReadBytes = &sum.ReadBytes
	}
	for i := range s.ClusterVolumes {
		if w := s.ClusterVolumes[i].Slowest; w != nil && (p.Wait == nil || w.MedianMilli > *p.Wait) {
			p.Wait = &w.MedianMilli
			p.WaitP99 = &w.P99Milli
		}
	}
	return p
}
