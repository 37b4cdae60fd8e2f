package tail

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Bytes estimates the total size of the records above a given record number, to within step records or stepBytes. It
// never underestimates, except below its first sample.
type Bytes struct {
	total   int64
	samples []sample // ascending by seq
	n       int      // records since the last sample
	bytes   int64    // the size of the records since the last sample
}

type sample struct {
	seq   record.Seq
	total int64 // the total size of the records through seq
}

// A sample is taken after step records or stepBytes bytes, whichever comes first.
const (
	step      = 64
	stepBytes = 1 << 20
)

// Reset restarts the count after seq.
func (k *Bytes) Reset(seq record.Seq) {
	*k = Bytes{samples: []sample{{seq: seq}}}
}

// Found counts the records that the journal held at startup, which end at last and take bytes in all, as a single
// sample.
func (k *Bytes) Found(last record.Seq, bytes int64) {
	if bytes > 0 {
		k.total = bytes
		k.samples = append(k.samples, sample{last, bytes})
	}
}

// Add counts the next record, of n bytes.
func (k *Bytes) Add(seq record.Seq, n int64) {
	k.total += n
	k.n++
	k.bytes += n
	if k.n >= step || k.bytes >= stepBytes {
		k.n = 0
		k.bytes = 0
		k.samples = append(k.samples, sample{seq, k.total})
	}
}

// at returns the index of the newest sample at or below seq, or 0.
func (k *Bytes) at(seq record.Seq) int {
	i, found := slices.BinarySearchFunc(k.samples, seq, func(s sample, q record.Seq) int { return cmp.Compare(s.seq, q) })
	if !found {
		i--
	}
	return max(i, 0)
}

// Above returns the size of the records above seq, in bytes. It overestimates by at most the distance between two
// samples.
func (k *Bytes) Above(seq record.Seq) int64 { return k.total - k.samples[k.at(seq)].total }

// Below returns the highest sampled record number above which the records take at least budget bytes, or zero if there
// is none.
func (k *Bytes) Below(budget int64) record.Seq {
	i, found := slices.BinarySearchFunc(k.samples, k.total-budget, func(s sample, q int64) int { return cmp.Compare(s.total, q) })
	if !found {
		i--
	}
	if i < 0 {
		return 0
	}
	return k.samples[i].seq
}

// First returns the number above which sizes are known.
func (k *Bytes) First() record.Seq { return k.samples[0].seq }

// Trim drops the samples below record seq. It reslices instead of copying, because there may be millions of samples.
func (k *Bytes) Trim(seq record.Seq) { k.samples = k.samples[k.at(seq):] }

// Cut forgets the records above last, after the journal was truncated there. If last lies between two samples, all
// bytes up to the later sample still count.
func (k *Bytes) Cut(last record.Seq) {
	n := len(k.samples)
	for n > 1 && k.samples[n-1].seq > last {
		n--
	}
	if n < len(k.samples) {
		k.total = k.samples[n].total
	}
	k.samples = k.samples[:n]
	k.n = 0
	k.bytes = 0
	if end := k.samples[n-1]; end.seq >= last {
		k.total = end.total
	} else if k.total > end.total {
		k.samples = append(k.samples, sample{last, k.total})
	}
}

// Len returns the number of samples.
func (k *Bytes) Len() int { return len(k.samples) }
