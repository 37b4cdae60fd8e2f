package main

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The manual's figures come from publishedFile. A page marks the place of each block:
//
//	<!-- bench:paths -->the text that -publish replaces<!-- /bench -->
const publishedFile = "bench/results.json"

var (
	publishedPages = []string{"docs/planning/performance.md", "docs/planning/sizing.md", "README.md", "bench/README.md"}
	marked         = regexp.MustCompile(`(?s)(<!-- bench:(\w+) -->).*?(<!-- /bench -->)`)
)

// publish writes the new figures into publishedFile and the manual's pages, in the repository at root. A part that
// failed or did not run keeps its old figures. If old figures from another machine remain, each new run names the
// machine on which it ran.
func (r *result) publish(root string) {
	old := readResult(filepath.Join(root, publishedFile))
	all := &result{Version: resultVersion, Machine: r.Machine, Runs: map[string]string{}}
	if slices.ContainsFunc(parts, func(p part) bool { return r.Runs[p.name] == "" && old.Runs[p.name] != "" }) {
		all.Machine = old.Machine
	}
	for _, p := range parts {
		from := r
		run := r.Runs[p.name]
		if run == "" {
			from = old
			run = old.Runs[p.name]
		} else if all.Machine != r.Machine {
			run += ", on another machine: " + r.Machine
		}
		if p.tables != nil && run != "" {
			all.Samples = append(all.Samples, from.of(p.name).Samples...)
			all.Runs[p.name] = run
		}
	}
	all.write(filepath.Join(root, publishedFile))
	for _, page := range publishedPages {
		path := filepath.Join(root, page)
		check(os.WriteFile(path, []byte(all.fillIn(string(must(os.ReadFile(path))))), 0o644))
	}
}

// fillIn returns page with the text between each pair of bench markers replaced by the current figures.
func (r *result) fillIn(page string) string {
	return marked.ReplaceAllStringFunc(page, func(old string) string {
		m := marked.FindStringSubmatch(old)
		if m[2] == "headline" { // the headline stands inside a sentence, so it gets no blank lines
			return m[1] + r.headline() + m[3]
		}
		text := cmp.Or(r.block(m[2]), "Not measured yet: `make bench` fills this in.\n\n")
		return m[1] + "\n\n" + text + m[3]
	})
}

func (r *result) block(name string) string {
	switch i := slices.IndexFunc(parts, func(p part) bool { return p.name == name && p.tables != nil }); {
	case name == "machine":
		return r.machineText()
	case name == "aims":
		return r.aimTable()
	case name == "costs":
		if len(r.of("production").Samples) > 0 {
			return r.of("production").costTable()
		}
	case i < 0:
		failf("a page asks for the unknown block %q", name)
	case len(r.of(name).Samples) > 0:
		return parts[i].tables(r.of(name))
	}
	return ""
}

// headline returns the rate of small writes in the measurement that is closest to real use.
func (r *result) headline() string {
	return cmp.Or(r.of("production").figure(writeDeep.name, onVolume, iops), "thousands of")
}

// machineText returns the sentences that say on which machine, and in which run, each part was measured.
func (r *result) machineText() string {
	var runs []string
	names := map[string][]string{}
	for _, p := range parts {
		if run, ok := r.Runs[p.name]; ok {
			names[run] = append(names[run], p.name)
			if len(names[run]) == 1 {
				runs = append(runs, run)
			}
		}
	}
	if len(runs) == 0 {
		return ""
	}
	text := "The machine: " + r.Machine + ".\n"
	for _, run := range runs {
		text += fmt.Sprintf("The figures of %s are from %s.\n", strings.Join(names[run], ", "), run)
	}
	return text + "\n"
}

// figure formats the median of a measurement's rounds for a table cell. It returns "" if there are no samples.
func (r *result) figure(job, way, unit string) string {
	v := median(r.values(job, way, unit))
	switch {
	case math.IsNaN(v):
		return ""
	case v < 999.5:
		return compact(v)
	}
	digits := strconv.FormatFloat(significant(v, 3), 'f', 0, 64)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

func significant(v float64, digits int) float64 {
	return must(strconv.ParseFloat(strconv.FormatFloat(v, 'g', digits, 64), 64))
}

// ratio formats the median of way divided by the median of base, for a table cell. It returns "" if either has no
// samples.
func (r *result) ratio(job, way, base, unit string) string {
	v := median(r.values(job, way, unit)) / median(r.values(job, base, unit))
	if math.IsNaN(v) {
		return ""
	}
	return fmt.Sprintf("%.2f", v)
}

func pair(a, b string) string { return strings.Trim(a+"; "+b, "; ") }
