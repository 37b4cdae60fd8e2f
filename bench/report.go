package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
)

// report writes RESULTS.md, and prints its most important tables.
func (r *result) report(dir string) {
	summary := ""
	for _, p := range parts {
		if own := r.of(p.name); p.tables != nil && len(own.Samples) > 0 {
			summary += "## " + p.name + "\n\n" + p.tables(own)
		}
	}
	summary += r.aimTable() + r.jobTable("durable when acknowledged", "", true) + r.jobTable("each job as it is", "", false) +
		r.scenarioTable() + r.targetTable()
	text := "# Results\n\nSee bench/README.md. A cell of a job has the median, ± half the range, × the ratio to nbdkit.\n\n" + summary
	for _, unit := range []string{p50, p99, p999, cpuPerRequest, cpuPerMiB, clientBusy, resident, diskPerByte, slavePerByte} {
		text += r.jobTable(unit, unit, false)
	}
	text += "## The run\n\n" + r.machineText() + "- " + strings.Join(slices.Concat(r.About, r.Problems), "\n- ") + "\n"
	path := filepath.Join(dir, "RESULTS.md")
	check(os.WriteFile(path, []byte(text), 0o644))
	fmt.Printf("%sThe full report is %s.\n", summary, path)
}

// jobTable returns a table with a row for each job and a column for each storage system. If unit is "", each row shows
// the figure by which its job is compared.
func (r *result) jobTable(title, unit string, durable bool) string {
	head := []string{title}
	rows := [][]string{}
	for _, k := range kinds {
		if slices.ContainsFunc(r.Samples, func(s sample) bool { return s.Peer == k.name && s.Part == "others" }) {
			head = append(head, k.name)
		}
	}
	for _, j := range jobs {
		values := func(peer string) []float64 {
			if durable {
				return r.values(j.durableOn(peer), peer, j.unit)
			}
			return r.values(j.name, peer, cmp.Or(unit, j.unit))
		}
		row := []string{j.name + ", " + cmp.Or(unit, j.unit)}
		for _, peer := range head[1:] {
			row = append(row, cell(values(peer), values("nbdkit")))
		}
		if strings.Join(row[1:], "") != "" {
			rows = append(rows, row)
		}
	}
	return table(head, rows)
}

func (r *result) scenarioTable() string {
	var rows [][]string
	for i, s := range r.Samples {
		if s.Peer != "" || s.Job == handover || slices.ContainsFunc(r.Samples[:i], func(earlier sample) bool { return earlier.Job == s.Job }) {
			continue
		}
		for _, unit := range slices.Sorted(maps.Keys(s.Figures)) {
			values := r.values(s.Job, "", unit)
			text := cell(values, nil)
			if low, high, ok := medianWithin(values); ok {
				text = fmt.Sprintf("%s (%s to %s with 95 %% confidence)", compact(median(values)), compact(low), compact(high))
			}
			rows = append(rows, []string{s.Job, text, unit})
		}
	}
	return table([]string{"scenario", "median", "unit"}, rows)
}

// targetTable lists the targets for which the run has all figures.
func (r *result) targetTable() string {
	all := targets
	rows := [][]string{}
	if r.OnDisk {
		all = append(all, diskTargets...)
	}
	for _, t := range all {
		if goal, got, verdict := r.judge(t); verdict != "" {
			rows = append(rows, []string{t.job, t.peer, t.unit, goal, got, verdict})
		}
	}
	return table([]string{"target", "on", "figure", "goal", "measured", ""}, rows)
}

// aimTable returns the tables of goals and verdicts for the benchmark parts that the manual shows.
func (r *result) aimTable() string {
	var rows [][]string
	for _, a := range pathAims {
		if goal, got, verdict := r.of("paths").judge(a.target); verdict != "" {
			rows = append(rows, []string{a.text, goal, got, verdict})
		}
	}
	return table([]string{"aim", "goal", "measured", ""}, rows) + r.of("neighbours").neighbourVerdicts() + r.verdicts(slices.Concat(recoveryAims, idleAims, storeAims))
}

// verdicts returns a table that says whether each goal in aims was met. It omits the measured figures, because the
// manual shows them elsewhere.
func (r *result) verdicts(aims []aim) string {
	var rows [][]string
	for _, a := range aims {
		if goal, _, verdict := r.judge(a.target); verdict != "" {
			rows = append(rows, []string{a.text, goal, verdict})
		}
	}
	return table([]string{"aim", "goal", ""}, rows)
}

// neighbourVerdicts returns a table that says whether each of neighbourAims was met, with a column for each of
// busyLoads. It omits the measured figures, because neighbourTable shows them.
func (r *result) neighbourVerdicts() string {
	head := []string{"aim beside a busy volume", "goal"}
	rows := [][]string{}
	for _, busy := range busyLoads {
		head = append(head, busy.name)
	}
	for _, a := range neighbourAims {
		row := []string{a.text, ""}
		for _, busy := range busyLoads {
			a.job = busy.name
			goal, _, verdict := r.judge(a.target)
			row[1] = goal
			row = append(row, verdict)
		}
		if strings.Join(row[2:], "") != "" {
			rows = append(rows, row)
		}
	}
	return table(head, rows)
}

// judge compares the measurement for t with its goal, and returns the cells of a table row. The verdict is "met",
// "missed", or "" if a figure is missing.
func (r *result) judge(t target) (goal, measured, verdict string) {
	got := median(r.values(t.job, t.peer, t.unit))
	goal = fmt.Sprint(t.rule, " ", t.goal)
	if t.times != "" {
		best := 0.0
		for peer := range strings.SplitSeq(t.times, " or ") {
			best = max(best, median(r.values(t.job, peer, t.unit)))
		}
		got = got / best
		goal = goal + " × " + t.times
	}
	switch {
	case math.IsNaN(got):
	case t.rule == "≥" && got < t.goal || t.rule == "≤" && got > t.goal:
		verdict = "missed"
	default:
		verdict = "met"
	}
	return goal, compact(got), verdict
}

// cell formats samples as "median ±spread ×ratio", where the ratio is to the median of base. It omits the spread of a
// single sample, and the ratio if base is empty.
func cell(sorted, base []float64) string {
	if len(sorted) == 0 {
		return ""
	}
	mid := median(sorted)
	text := compact(mid)
	if len(sorted) > 1 && mid > 0 {
		text += fmt.Sprintf(" ±%.0f%%", 50*(sorted[len(sorted)-1]-sorted[0])/mid)
	}
	if median(base) > 0 {
		text += fmt.Sprintf(" ×%.2f", mid/median(base))
	}
	return text
}

// compact formats a figure with at least three significant digits.
func compact(v float64) string {
	if v >= 100 || v <= -100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

// table returns Markdown that is aligned, so that it reads well as plain text too. Without rows it is empty.
func table(head []string, rows [][]string) string {
	if len(rows) == 0 {
		return ""
	}
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 1, ' ', 0)
	for _, row := range append([][]string{head, append([]string{"---"}, slices.Repeat([]string{"--:"}, len(head)-1)...)}, rows...) {
		fmt.Fprintf(w, "| %s\t|\n", strings.Join(row, "\t| "))
	}
	w.Flush()
	return b.String() + "\n"
}
