package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"
)

const resultVersion = 2

// result is the JSON file: the conditions of a run, and its samples.
type result struct {
	Version  int      `json:"version"`
	About    []string `json:"about"`   // the command, the machine and the versions
	OnDisk   bool     `json:"on_disk"` // the journals were on a disk
	Problems []string `json:"problems"`
	Samples  []sample `json:"samples"`
}

// sample is one run of a job on a peer, or one step of a scenario.
type sample struct {
	Job     string  `json:"job"`
	Peer    string  `json:"peer,omitempty"` // "" for a scenario
	Figures figures `json:"figures"`
}

// figures are values by their unit, such as "IOPS".
type figures map[string]float64

func (b *bench) newResult() *result {
	command := "go run ./bench"
	flag.VisitAll(func(f *flag.Flag) {
		if !slices.Contains([]string{"out", "from", "binary", "profile"}, f.Name) { // paths of this machine
			command += fmt.Sprintf(" -%s='%s'", f.Name, f.Value)
		}
	})
	proc := must(procfs.NewDefaultFS())
	r := &result{Version: resultVersion, About: []string{
		fmt.Sprintf("`%s` at %s", command, time.Now().UTC().Format(time.RFC3339)),
		fmt.Sprintf("%s, %d cores, %d GiB, Linux %s, %s", must(proc.CPUInfo())[0].ModelName, runtime.NumCPU(),
			*must(proc.Meminfo()).MemTotalBytes>>30, readFile("/proc/sys/kernel/osrelease"), runtime.Version()),
		"load averages before the run: " + readFile("/proc/loadavg"),
	}}
	for _, program := range []string{"fio", "nbdkit", "qemu-nbd", "nbdfuse"} {
		version, err := output(b.ctx, program, "--version")
		if err != nil {
			failf("%w; run `make deps` as root", err)
		}
		r.About = append(r.About, strings.Split(version, "\n")[0])
	}
	return r
}

// record adds a scenario's sample, and prints it as progress.
func (b *bench) record(step string, f figures) {
	b.res.Samples = append(b.res.Samples, sample{Job: step, Figures: f})
	for unit, value := range f {
		fmt.Fprintf(os.Stderr, "%-50s %9s %s\n", step, compact(value), unit)
	}
}

// problem records and prints err, unless it is nil.
func (b *bench) problem(err error) {
	const most = 50 // a fleet repeats its checks every few seconds
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil && len(b.res.Problems) < most {
		b.res.Problems = append(b.res.Problems, "FAILED: "+err.Error())
		fmt.Fprintln(os.Stderr, "FAILED:", err)
	}
}

// write writes each sample on a line of its own.
func (r *result) write(path string) {
	text := bytes.ReplaceAll(must(json.Marshal(r)), []byte(`{"job"`), []byte("\n"+`{"job"`))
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
