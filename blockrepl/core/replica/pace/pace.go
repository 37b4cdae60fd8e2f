// Package pace measures how long writes waited for each in-sync server over the last minute, finds a server
// that delays them all, and throttles clients while a server catches up. Times are measured since boot.
package pace

import (
	"math"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// Latencies are kept for spanTime, in spanParts parts that expire one at a time.
	spanTime  = time.Minute
	spanParts = 12
	// recentParts is how many parts, including the current one, decide whether a server has become slow.
	recentParts = 2
	// stampsMax bounds the timestamps that a Meter keeps for uncommitted records. Beyond that bound new records share
	// the last timestamp, which slightly overstates their latency.
	stampsMax = 1024
	// A server is slow once its mean latency has been at least slowLeast, and slowTimes that of the next
	// slowest server, for all of slowFor. That rules out warm-up and single stalls. It stays slow until the
	// minute's mean falls below half of either threshold. A mean needs slowWrites samples.
	slowLeast  = 20 * time.Millisecond
	slowTimes  = 5
	slowWrites = 5
	slowFor    = time.Minute
)

// Waits summarizes how long writes waited for one server in the last minute.
type Waits struct {
	Writes            uint64 // the number of writes that were measured
	Mean, Median, P99 time.Duration
}

// Slow names an in-sync server that delays writes, with its mean latency and that of the next slowest server.
// Server is zero if there is none.
type Slow struct {
	Server       record.ServerID
	Wait, Others time.Duration
}

// Meter measures write latency per server. The zero value is ready to use.
type Meter struct {
	stamps  []stamp    // when the uncommitted records were numbered, in ascending order
	last    record.Seq // the last number covered by a stamp
	servers []*serverWaits
	looked  time.Duration
	suspect record.ServerID // the server that currently delays writes; zero: none does
	since   time.Duration   // when suspect was first seen to delay writes
	Slow    Slow            // the last result of Look
}

// stamp is the time at which the master numbered a run of records: those after the previous stamp, through seq.
type stamp struct {
	seq record.Seq
	n   uint64        // the number of records in the run
	at  time.Duration // when the records were numbered
}

type serverWaits struct {
	id    record.ServerID
	parts [spanParts]waitsPart
}

// waitsPart is a histogram of one server's write latencies during one part of the last minute.
type waitsPart struct {
	period  int64 // the index of the period covered: time / (spanTime / spanParts)
	n       uint64
	sum     time.Duration
	buckets [waitBuckets]uint64
}

// Numbered timestamps the records through last and drops the stamps of committed ones.
func (k *Meter) Numbered(last, commit record.Seq, now time.Duration) {
	if last <= k.last && len(k.stamps) == 0 {
		return
	}
	if done, _ := k.find(commit + 1); done > 0 {
		k.stamps = slices.Delete(k.stamps, 0, done)
	}
	if last <= k.last {
		return
	}
	n := uint64(last - k.last)
	if k.last == 0 {
		n = 1 // on the first call, count only the epoch's first record
	}
	k.last = last
	if len(k.stamps) >= stampsMax {
		end := &k.stamps[len(k.stamps)-1]
		end.seq = last
		end.n += n
		return
	}
	k.stamps = append(k.stamps, stamp{last, n, now})
}

func (k *Meter) find(seq record.Seq) (int, bool) {
	return slices.BinarySearchFunc(k.stamps, seq, func(m stamp, seq record.Seq) int {
		return int(min(max(int64(m.seq)-int64(seq), -1), 1))
	})
}

// Acknowledged adds the latencies of the records from+1..to to the statistics of server id, which has just fsynced
// them. It is for servers that writes wait for.
func (k *Meter) Acknowledged(id record.ServerID, from, to record.Seq, now time.Duration) {
	i, _ := k.find(from + 1)
	for ; i < len(k.stamps) && k.stamps[i].seq <= to; i++ {
		k.server(id).add(now, now-k.stamps[i].at, k.stamps[i].n)
	}
}

func (k *Meter) server(id record.ServerID) *serverWaits {
	i := slices.IndexFunc(k.servers, func(s *serverWaits) bool { return s.id == id })
	if i < 0 {
		i = len(k.servers)
		k.servers = append(k.servers, &serverWaits{id: id})
	}
	return k.servers[i]
}

// Of returns a server's latencies.
func (k *Meter) Of(id record.ServerID, now time.Duration) Waits {
	i := slices.IndexFunc(k.servers, func(s *serverWaits) bool { return s.id == id })
	if i < 0 {
		return Waits{}
	}
	return k.servers[i].last(spanParts, now)
}

// Look checks, at most once a second, whether one of the awaited servers is slow. It returns the previous and
// the current result.
func (k *Meter) Look(servers []record.ServerID, now time.Duration) (was, is Slow) {
	was = k.Slow
	if now-k.looked >= time.Second {
		k.looked, k.Slow = now, k.slowest(servers, now)
	}
	return was, k.Slow
}

// slowest returns the slow server among servers, if there is one.
func (k *Meter) slowest(servers []record.ServerID, now time.Duration) Slow {
	switch recent, measured := k.outlier(servers, recentParts, now); {
	case !measured && slices.Contains(servers, k.suspect): // too few writes for a verdict
	case !measured || !recent.atLeast(slowLeast, slowTimes):
		k.suspect = record.ServerID{}
	case recent.Server != k.suspect:
		k.suspect = recent.Server
		k.since = now
	}
	s, _ := k.outlier(servers, spanParts, now)
	switch {
	case s.Server.IsZero():
	case s.Server == k.Slow.Server && s.atLeast(slowLeast/2, slowTimes/2.),
		s.Server == k.suspect && now-k.since >= slowFor && s.atLeast(slowLeast, slowTimes):
		return s
	}
	return Slow{}
}

// Severe reports whether the latency in s is high enough that the server will count as slow if it stays that high.
func (s Slow) Severe() bool { return s.atLeast(slowLeast, slowTimes) }

// atLeast reports whether the server's latency is at least wait, and exceeds that of the next slowest server by at
// least the factor times.
func (s Slow) atLeast(wait time.Duration, times float64) bool {
	return s.Wait >= wait && float64(s.Wait) >= times*float64(s.Others)
}

// outlier compares the slowest server with the next slowest. It returns false if fewer than two have enough
// samples.
func (k *Meter) outlier(servers []record.ServerID, parts int64, now time.Duration) (Slow, bool) {
	var out Slow
	measured := 0
	for _, s := range k.servers {
		w := s.last(parts, now)
		if w.Writes < slowWrites || !slices.Contains(servers, s.id) {
			continue
		}
		measured++
		if w.Mean > out.Wait {
			out = Slow{s.id, w.Mean, out.Wait}
		} else {
			out.Others = max(out.Others, w.Mean)
		}
	}
	if measured < 2 {
		return Slow{}, false
	}
	return out, true
}

func waitsPeriod(now time.Duration) int64 { return int64(now) / int64(spanTime/spanParts) }

func (s *serverWaits) add(now time.Duration, wait time.Duration, n uint64) {
	period := waitsPeriod(now)
	p := &s.parts[period%spanParts]
	if p.period != period {
		*p = waitsPart{period: period}
	}
	p.n += n
	p.sum += wait * time.Duration(n)
	p.buckets[waitBucket(wait)] += n
}

// last summarizes the server's latencies in the given number of newest parts of the minute.
func (s *serverWaits) last(parts int64, now time.Duration) Waits {
	var all waitsPart
	for i := range s.parts {
		p := &s.parts[i]
		if p.n == 0 || p.period <= waitsPeriod(now)-parts {
			continue
		}
		all.n += p.n
		all.sum += p.sum
		for b, n := range p.buckets {
			all.buckets[b] += n
		}
	}
	if all.n == 0 {
		return Waits{}
	}
	return Waits{Writes: all.n, Mean: all.sum / time.Duration(all.n), Median: all.quantile(0.5), P99: all.quantile(0.99)}
}

// Buckets grow by a fifth: bucket b ends at waitLeast × 2^(b/4). The last one takes all that is
// longer than 100 s.
const (
	waitLeast   = 16 * time.Microsecond
	waitBuckets = 92
)

func waitBucket(wait time.Duration) int {
	if wait <= waitLeast {
		return 0
	}
	return min(int(math.Ceil(4*math.Log2(float64(wait)/float64(waitLeast)))), waitBuckets-1)
}

// quantile returns the upper bound of the bucket that contains quantile q.
func (p *waitsPart) quantile(q float64) time.Duration {
	rank := uint64(math.Ceil(q * float64(p.n)))
	seen := uint64(0)
	for b, n := range p.buckets {
		seen += n
		if seen >= rank {
			return time.Duration(float64(waitLeast) * math.Exp2(float64(b)/4)).Round(time.Microsecond)
		}
	}
	return 0
}
