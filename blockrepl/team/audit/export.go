package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// Comes from: the backup of the trail, and its restore. Does: hands out the lines of one stream, and stores the lines of
// another cluster. Goes to: store.go. Those lines keep their streams, so none is stored twice, and they spread like all others.

const (
	// ExcerptBytes is the length at which an Excerpt ends.
	ExcerptBytes = 256 << 10
	// aheadMax is how far in the future an imported line may lie. Such a line hides the lines that its stream gets meanwhile.
	aheadMax = 24 * time.Hour
)

// ErrExcerpt means that Import cannot use a line.
var ErrExcerpt = errors.New("a line of the audit trail is malformed, or lies in the future")

// End says how far this server has a stream of entries.
type End struct {
	Stream   string
	Refusals bool
	Last     int64
}

// Ends returns the ends of the streams of entries, sorted by name.
func (t *Trail) Ends() (ends []End, _ error) {
	if err := t.flush(readLoadWait); err != nil {
		return nil, err
	}
	last := t.store.position()
	for _, s := range slices.Sorted(maps.Keys(last)) {
		if s.lane() != beginnings {
			ends = append(ends, End{Stream: string(s), Refusals: s.lane() == refusals, Last: last[s]})
		}
	}
	return ends, nil
}

// CatchUp fetches the lines that this server lacks from the servers that answer.
func (t *Trail) CatchUp(ctx context.Context) { t.gather(ctx) }

// Excerpt holds all lines of one stream whose numbers lie in (After, Last].
type Excerpt struct {
	After, Last int64
	Lines       []byte // as in a file
}

// Export returns the next lines of a stream behind a number, or no lines. It stops where this server lacks a line.
func (t *Trail) Export(name string, after int64) (x Excerpt, _ error) {
	s := stream(name)
	from := max(after, t.cutoff())
	blocks, _ := t.store.snapshot()
	for _, b := range blocks[s.lane()] {
		if b.last[s] <= from {
			continue
		}
		lines, err := t.store.linesOf(b)
		if err != nil {
			return Excerpt{}, err
		}
		for _, l := range lines {
			switch {
			case l.stream != s || l.number <= max(from, x.Last):
				continue
			case x.Lines == nil:
				x.After = max(after, l.previous)
			case l.previous > x.Last || len(x.Lines) >= ExcerptBytes:
				return x, nil
			}
			x.Lines = l.appendTo(x.Lines)
			x.Last = l.number
		}
	}
	return x, nil
}

// Import stores the lines of an Excerpt. The excerpts of a stream must come in order. Unless cluster is "", the entries
// that name no cluster yet get that one.
func (t *Trail) Import(ctx context.Context, cluster string, excerpt []byte) error {
	var lines []line
	for row := range bytes.Lines(excerpt) {
		var e Entry
		l, ok := parseLine(row)
		if !ok || l.stream.lane() == beginnings || l.previous >= l.number || l.number > t.o.Wall().Add(aheadMax).UnixMicro() ||
			!bytes.HasPrefix(l.entry, []byte(`{"`)) || json.Unmarshal(l.entry, &e) != nil {
			return ErrExcerpt
		}
		if cluster != "" && e.Cluster == "" { // encoding e again would drop the fields of a later release
			name, _ := json.Marshal(Name(cluster)) // a string always encodes
			l.entry = fmt.Appendf(nil, `{"cluster":%s,%s`, name, l.entry[1:])
		}
		if l.stream.writer() != t.writer {
			lines = append(lines, l)
		}
	}
	return t.keep(ctx, lines)
}

// Spread has the other servers copy imported lines at once, so that a query finds those lines at every server.
func (t *Trail) Spread(ctx context.Context) {
	var calls sync.WaitGroup
	for _, p := range t.holders() {
		calls.Go(func() { _ = t.o.Cluster.Offer(ctx, p.ID, Offer{Whole: true}) }) // after an error, exchangeJob goes on
	}
	calls.Wait()
}
