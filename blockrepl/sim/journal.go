package sim

import (
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

var errDisk = errors.New("the model disk fails")

// content is the content of a model journal: either all that was written, or only the durable part.
type content struct {
	first     record.Seq // the lowest sequence number kept; last.Seq+1 if there are no records
	last      record.Pos
	recs      []*record.Record // the records from first through last
	hard      saved.Hard
	clientMap writers.ClientMap
	memory    []wire.Memory
}

// journal models a server's write-ahead log. os holds everything that was written, and durable the part that is sure to
// survive a crash. pending lists the stores that are not durable yet, in order.
type journal struct {
	os, durable content
	pending     []saved.Store
	trims       []record.Seq // parallel to pending: the trim that followed each store, or 0
	syncing     bool
	rot         []spot // unreadable records
}

func newJournal() journal {
	return journal{os: content{first: 1}, durable: content{first: 1}}
}

// get returns the record with sequence number q, or nil if the journal does not hold it.
func (c *content) get(q record.Seq) *record.Record {
	if q < c.first || q > c.last.Seq {
		return nil
	}
	return c.recs[q-c.first]
}

// sumAt returns the header checksum of record q, or zero if it is unknown.
func (c *content) sumAt(q record.Seq) uint64 {
	if q == c.last.Seq {
		return c.last.Sum
	}
	if rec := c.get(q); rec != nil {
		return rec.Sum
	}
	if rec := c.get(q + 1); rec != nil {
		return rec.Prev
	}
	return 0
}

// lookUp returns the header checksum of record q, like sumAt. It returns zero if both q and the next record, which
// repeats that checksum, are unreadable.
func (j *journal) lookUp(q record.Seq) uint64 {
	if j.spotAt(q) != nil && j.spotAt(q+1) != nil {
		return 0
	}
	return j.os.sumAt(q)
}

func (c *content) cut(to record.Pos) {
	if to.Seq+1 < c.first {
		c.recs = c.recs[:0]
		c.first = to.Seq + 1
	} else if to.Seq < c.last.Seq {
		c.recs = c.recs[:to.Seq+1-c.first]
	}
	c.last = to
}

func (c *content) write(st *saved.Store) {
	if st.Cut != nil {
		c.cut(*st.Cut)
	}
	if st.Reset != nil {
		c.recs, c.first, c.last = nil, st.Reset.Seq+1, *st.Reset
	}
	c.recs = append(c.recs, st.Records...)
	if k := len(st.Records); k > 0 {
		c.last = st.Records[k-1].Pos()
	}
	if st.Hard != nil {
		c.hard = *st.Hard
	}
	if st.ClientMap != nil {
		c.clientMap = *st.ClientMap
	}
	if st.Memory != nil {
		c.memory = st.Memory
	}
}

func (c *content) trim(through record.Seq) {
	if through < c.first {
		return
	}
	through = min(through, c.last.Seq)
	c.recs = c.recs[through+1-c.first:]
	c.first = through + 1
}

func (c *content) clone() content {
	d := *c
	d.recs = slices.Clone(c.recs)
	return d
}

func (j *journal) write(st saved.Store) {
	st.Records = slices.Clone(st.Records)
	j.heal(func(p *spot) bool {
		k := len(st.Records)
		return st.Reset != nil || st.Cut != nil && p.Seq == st.Cut.Seq || k > 0 && p.Seq >= st.Records[0].Seq && p.Seq <= st.Records[k-1].Seq
	})
	j.os.write(&st)
	j.pending = append(j.pending, st)
	j.trims = append(j.trims, 0)
}

// trim drops records. A crash may undo a trim issued after the last durable store.
func (j *journal) trim(through record.Seq) {
	j.os.trim(through)
	if k := len(j.trims); k > 0 {
		j.trims[k-1] = through
		return
	}
	j.durable.trim(through)
}

func (j *journal) durableThrough(store uint64) {
	k := 0
	for k < len(j.pending) && j.pending[k].ID <= store {
		j.durable.write(&j.pending[k])
		if t := j.trims[k]; t != 0 {
			j.durable.trim(t)
		}
		k++
	}
	j.pending = slices.Delete(j.pending, 0, k)
	j.trims = slices.Delete(j.trims, 0, k)
}

// crash keeps the durable stores and a random prefix of the pending ones.
func (j *journal) crash(r *rand.Rand) {
	if len(j.pending) > 0 {
		if k := r.IntN(len(j.pending) + 1); k > 0 {
			j.durableThrough(j.pending[k-1].ID)
		}
	}
	j.pending = nil
	j.trims = nil
	j.syncing = false
	j.os = j.durable.clone()
}

// loseTail drops the last k records, and returns the sequence number of the first one dropped, or 0. A flipped bit near
// the end of a live log has that effect, because the records then look like a torn write.
func (j *journal) loseTail(k int) record.Seq {
	c := &j.durable
	k = min(k, len(c.recs))
	if k == 0 {
		return 0
	}
	first := c.last.Seq + 1 - record.Seq(k)
	rec := c.recs[len(c.recs)-k]
	c.cut(record.Pos{Seq: first - 1, Sum: rec.Prev})
	j.heal(func(p *spot) bool { return p.Seq == first-1 })
	j.os = c.clone()
	return first
}

// saved returns the state loaded at startup.
func (j *journal) saved() saved.Start {
	c := &j.os
	s := saved.Start{Hard: c.hard, First: c.first, Last: c.last, ClientMap: c.clientMap, Memory: slices.Clone(c.memory)}
	s.Hard.Epochs = slices.Clone(c.hard.Epochs)
	if m := c.hard.Resync; m != nil {
		k := *m
		s.Hard.Resync = &k
	}
	s.ClientMap.Entries = slices.Clone(c.clientMap.Entries)
	from := max(c.first, min(c.clientMap.AsOf, c.hard.Checkpoint)+1)
	hole := false // the previous record cannot be read
	for q := from; q <= c.last.Seq; q++ {
		rec := c.get(q)
		if j.spotAt(q) != nil {
			if hole {
				s.Sums = s.Sums[:0]
			}
			// Append a placeholder for the unreadable record's checksum. The next record's Prev supplies the value.
			s.Sums = append(s.Sums, 0)
			hole = true
			if q > c.clientMap.AsOf {
				s.Missed = append(s.Missed, q)
			}
			continue
		}
		if q == from {
			s.Sums = append(s.Sums, rec.Prev)
		}
		if hole {
			s.Sums[len(s.Sums)-1] = rec.Prev
			hole = false
		}
		s.Sums = append(s.Sums, rec.Sum)
		if q > c.clientMap.AsOf && !rec.Kind.ChangesImage() {
			s.Marks = append(s.Marks, rec)
		}
	}
	if len(s.Sums) == 0 && s.Last.Seq > 0 {
		s.Sums = []uint64{s.Last.Sum}
	}
	for _, rec := range c.recs {
		s.Bytes += int64(len(rec.Raw))
	}
	return s
}
