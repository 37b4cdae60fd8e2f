package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
)

// table is rows of cells; the first is the head. It is markdown, and aligned, so that it reads well as plain text too.
type table [][]string

func (t *table) add(cells ...string) { *t = append(*t, cells) }

func (t table) String() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 1, ' ', 0)
	for i, row := range t {
		fmt.Fprintf(w, "| %s\t|\n", strings.Join(row, "\t| "))
		if i == 0 {
			fmt.Fprintf(w, "| ---\t|%s\n", strings.Repeat(" --:\t|", len(row)-1))
		}
	}
	w.Flush()
	return b.String()
}

// measuredPeers returns the peers that have samples, in the order of kinds.
func (r *Result) measuredPeers() (names []string) {
	for _, k := range kinds {
		if slices.ContainsFunc(r.Samples, func(s Sample) bool { return s.Peer == k.name }) {
			names = append(names, k.name)
		}
	}
	return names
}

// measuredJobs returns the jobs that have samples.
func (r *Result) measuredJobs() []job {
	return slices.DeleteFunc(slices.Clone(jobs), func(j job) bool {
		return !slices.ContainsFunc(r.Samples, func(s Sample) bool { return s.Job == j.name })
	})
}

// comparison is one load across all peers: a row of a table and a panel of the plot.
type comparison struct {
	job
	flush job // if set, replaces job on peers whose writes need a flush to be durable
}

// of is the job whose samples count for a peer.
func (c *comparison) of(peer string) string {
	if c.flush.name != "" && !strings.HasPrefix(peer, "blockrepl") && peer != "ceph" {
		return c.flush.name
	}
	return c.name
}

// comparisons returns the measured rows: durable writes, with a flush where the peer needs one, and all loads
// as they ran.
func (r *Result) comparisons() (durable, plain []comparison) {
	byName := map[string]job{}
	for _, j := range r.measuredJobs() {
		plain = append(plain, comparison{job: j})
		byName[j.name] = j
	}
	for _, c := range [][2]string{{"randwrite-4k-qd1", "fsync-4k-qd1"}, {"randwrite-4k-qd32", "fsync-4k-qd32"}, {"seqwrite-1m-qd4", "fsync-1m-qd4"}} {
		ours, theirs := byName[c[0]], byName[c[1]]
		if ours.name == "" || theirs.name == "" {
			continue
		}
		ours.about += ", durable"
		durable = append(durable, comparison{ours, theirs})
	}
	return durable, plain
}

// reference is the denominator of the ratios.
const reference = "nbdkit"

// speedTable has a row a load: the median of each peer, its spread, and its ratio to the reference.
func (r *Result) speedTable(rows []comparison) table {
	peers := r.measuredPeers()
	t := table{append([]string{"job"}, peers...)}
	for _, c := range rows {
		f, unit, scale := mainFigure(c.job)
		row := []string{c.about + ", " + unit}
		base := r.of(c.of(reference), reference, f)
		for _, p := range peers {
			row = append(row, cell(r.of(c.of(p), p, f), base, scale))
		}
		t.add(row...)
	}
	return t
}

// mainFigure returns the figure by which a job is compared.
func mainFigure(j job) (f func(*Sample) float64, unit string, scale float64) {
	switch {
	case j.name == treeJob:
		return elapsed, "seconds", 1
	case j.bs == "1m":
		return bytesPerSec, "MB/s", 1e6
	}
	return iops, "IOPS", 1
}

// cell is "median ±spread ×ratio".
func cell(s, base stat, scale float64) string {
	if math.IsNaN(s.median) {
		return "–"
	}
	text := compact(s.median / scale)
	if s.n > 1 {
		text += fmt.Sprintf(" ±%.0f%%", s.spread()*100)
	}
	if !math.IsNaN(base.median) {
		text += fmt.Sprintf(" ×%.2f", s.median/base.median)
	}
	return text
}

// compact formats a figure with at least three significant digits.
func compact(v float64) string {
	switch {
	case v >= 1000:
		digits := fmt.Sprintf("%.0f", v)
		for i := len(digits) - 3; i > 0; i -= 3 {
			digits = digits[:i] + "," + digits[i:]
		}
		return digits
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	if v != 0 && v < 0.1 {
		return fmt.Sprintf("%.2g", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// detailTable has a row for each job and a column for each peer.
func (r *Result) detailTable(head string, format func(job, peer string) string) table {
	peers := r.measuredPeers()
	t := table{append([]string{head}, peers...)}
	for _, j := range r.measuredJobs() {
		row := []string{j.name}
		for _, p := range peers {
			row = append(row, format(j.name, p))
		}
		t.add(row...)
	}
	return t
}

// medians formats the medians of some figures of one job on one peer.
func (r *Result) medians(figures ...func(*Sample) float64) func(job, peer string) string {
	return func(job, peer string) string {
		var parts []string
		for _, f := range figures {
			if s := r.of(job, peer, f); !math.IsNaN(s.median) && !math.IsInf(s.median, 0) {
				parts = append(parts, compact(s.median))
			}
		}
		if len(parts) == 0 {
			return "–"
		}
		return strings.Join(parts, " / ")
	}
}

func (r *Result) targetTable() table {
	t := table{{"target", "rule", "measured", "", "bound"}}
	for i := range targets {
		figure, verdict := targets[i].judge(r)
		t.add(targets[i].what, targets[i].rule, figure, verdict, targets[i].most(r))
	}
	return t
}

func (r *Result) specialTable() table {
	t := table{{"what", "figure", "how"}}
	for _, s := range r.Specials {
		t.add(s.Name, compact(s.Value)+" "+s.Unit, s.Note)
	}
	return t
}

// breakdownTable has a row for each key of a map in the samples, with its median over the rounds.
func (r *Result) breakdownTable(key, unit string, parts func(*Sample) map[string]float64) table {
	t := table{{"job", "peer", key, unit}}
	for _, first := range r.Samples {
		if first.Round == 0 {
			for _, name := range slices.Sorted(maps.Keys(parts(&first))) {
				t.add(first.Job, first.Peer, name, r.medians(func(s *Sample) float64 { return parts(s)[name] })(first.Job, first.Peer))
			}
		}
	}
	return t
}
