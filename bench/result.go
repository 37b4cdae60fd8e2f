package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"
)

const resultVersion = 3

// result is the JSON file: the conditions of a run, and its samples.
type result struct {
	Version  int               `json:"version"`
	Machine  string            `json:"machine"`
	Runs     map[string]string `json:"runs"`    // by part, when and with which flags it ran; failed parts are absent
	About    []string          `json:"about"`   // the conditions and the versions
	OnDisk   bool              `json:"on_disk"` // the journals were on a disk
	Problems []string          `json:"problems"`
	Samples  []sample          `json:"samples"`
}

// sample holds the figures of one measurement: one run of a load on one system or setup, or one step of a scenario.
type sample struct {
	Part    string  `json:"part"`
	Job     string  `json:"job"`
	Peer    string  `json:"peer,omitempty"` // the system or setup that was measured; "" for a scenario
	Figures figures `json:"figures"`
}

// figures maps a unit, such as "IOPS", to the value measured in that unit.
type figures map[string]float64

func (b *bench) newResult() *result {
	proc := must(procfs.NewDefaultFS())
	r := &result{Version: resultVersion, Runs: map[string]string{}, About: []string{"load averages before the run: " + readFile("/proc/loadavg")}}
	r.Machine = fmt.Sprintf("%s, %d cores, %d GiB, Linux %s, %s", must(proc.CPUInfo())[0].ModelName, runtime.NumCPU(),
		*must(proc.Meminfo()).MemTotalBytes>>30, readFile("/proc/sys/kernel/osrelease"), runtime.Version())
	for _, program := range []string{"fio", "nbdkit", "qemu-nbd", "nbdfuse"} {
		version, err := output(b.ctx, program, "--version")
		if err != nil {
			failf("%w; run `make deps` as root", err)
		}
		r.About = append(r.About, strings.Split(version, "\n")[0])
	}
	return r
}

// describeRun returns the time and the flags that shape the figures.
func describeRun() string {
	return fmt.Sprintf("a run at %s UTC with `-rounds %d -seconds %g -size %d -warm %d`",
		time.Now().UTC().Format("2006-01-02 15:04"), *rounds, *seconds, *sizeMiB, *warmMiB)
}

// record adds the figures of one step of a scenario to the results.
func (b *bench) record(step string, f figures) { b.add(step, "", f) }

// add adds a sample unless f is nil, and prints it as progress.
func (b *bench) add(job, peer string, f figures) {
	if f == nil {
		return
	}
	for unit, value := range f {
		f[unit] = significant(value, 5)
		if f[iops] == 0 || unit == iops || peer == "" {
			fmt.Fprintf(os.Stderr, "%-10s %-40s %-20s %9s %s\n", b.part, job, peer, compact(value), unit)
		}
	}
	b.res.Samples = append(b.res.Samples, sample{b.part, job, peer, f})
}

// of returns a result with only the samples of the named benchmark part.
func (r *result) of(part string) *result {
	return &result{Samples: slices.DeleteFunc(slices.Clone(r.Samples), func(s sample) bool { return s.Part != part })}
}

// problem records and prints err, unless it is nil.
func (b *bench) problem(err error) {
	const most = 50 // a limit, because the fleet run repeats a failing check every few seconds
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil && len(b.res.Problems) < most {
		b.res.Problems = append(b.res.Problems, "FAILED: "+err.Error())
		fmt.Fprintln(os.Stderr, "FAILED:", err)
	}
}

// write saves r as JSON, with each sample on a line of its own.
func (r *result) write(path string) {
	text := bytes.ReplaceAll(must(json.Marshal(r)), []byte(`{"part"`), []byte("\n"+`{"part"`))
	check(os.WriteFile(path, append(text, '\n'), 0o644))
}

func readResult(path string) *result {
	var r result
	if err := json.Unmarshal(must(os.ReadFile(path)), &r); err != nil {
		failf("read %s: %w", path, err)
	}
	if r.Version != resultVersion {
		failf("read %s: version %d, this program reads %d: measure again", path, r.Version, resultVersion)
	}
	return &r
}

// values returns a figure of all samples of a job on a peer, in ascending order.
func (r *result) values(job, peer, unit string) (values []float64) {
	for _, s := range r.Samples {
		if v, ok := s.Figures[unit]; ok && s.Job == job && s.Peer == peer {
			values = append(values, v)
		}
	}
	slices.Sort(values)
	return values
}

// median returns NaN if there are no values.
func median(values []float64) float64 {
	s := slices.Sorted(slices.Values(values))
	if len(s) == 0 {
		return math.NaN()
	}
	return (s[(len(s)-1)/2] + s[len(s)/2]) / 2
}

// medianWithin returns a distribution-free 95 % confidence interval for the median, using the normal
// approximation of the sign test. It needs at least eight values.
func medianWithin(sorted []float64) (low, high float64, ok bool) {
	n := float64(len(sorted))
	cut := int(math.Floor((n - 1.96*math.Sqrt(n)) / 2))
	if cut < 1 {
		return 0, 0, false
	}
	return sorted[cut-1], sorted[len(sorted)-cut], true
}
