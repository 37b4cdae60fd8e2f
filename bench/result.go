package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Result is the JSON file: all samples and the conditions of the run.
type Result struct {
	Version  int       `json:"version"` // of this shape: 1
	When     time.Time `json:"when"`
	Command  string    `json:"command"`
	Machine  Machine   `json:"machine"`
	Place    string    `json:"place"` // the file system
	Rounds   int       `json:"rounds"`
	Seconds  float64   `json:"seconds"`
	SizeMiB  int64     `json:"size_mib"`
	Samples  []Sample  `json:"samples"`
	Specials []Special `json:"specials"`
	Problems []string  `json:"problems"` // loads that did not run, and why
}

// Machine describes the host of a run.
type Machine struct {
	CPU       string            `json:"cpu"`
	Cores     int               `json:"cores"`
	MemoryGiB int64             `json:"memory_gib"`
	Kernel    string            `json:"kernel"`
	Load      string            `json:"load"` // averages at the start: what else was running
	Versions  map[string]string `json:"versions"`
}

// Sample is one load on one peer in one round.
type Sample struct {
	Round int    `json:"round"`
	Job   string `json:"job"`
	Peer  string `json:"peer"`

	IOPS        float64 `json:"iops"`
	BytesPerSec float64 `json:"bytes_per_sec"`
	P50Micros   float64 `json:"p50_us"`
	P99Micros   float64 `json:"p99_us"`
	P999Micros  float64 `json:"p999_us"`
	ClientBytes int64   `json:"client_bytes"`
	Requests    int64   `json:"requests"`

	CPUSeconds    map[string]float64 `json:"cpu_seconds"` // of each server process
	ClientCPU     float64            `json:"client_cpu_seconds"`
	MemoryBytes   map[string]int64   `json:"memory_bytes"`
	DiskBytes     int64              `json:"disk_bytes"`
	PeerBytes     int64              `json:"peer_bytes"`                // between servers, both directions
	ElapsedSecond float64            `json:"elapsed_seconds,omitempty"` // of the tree job
	// StageMicros is the mean time of each stage in blockrepl, with -stages.
	StageMicros map[string]float64 `json:"stage_us,omitempty"`
}

// cpu returns the CPU seconds of all the peer's servers.
func (s *Sample) cpu() float64 {
	sum := 0.0
	for _, c := range s.CPUSeconds {
		sum += c
	}
	return sum
}

// memory returns the resident size of the peer's largest server.
func (s *Sample) memory() int64 {
	most := int64(0)
	for _, m := range s.MemoryBytes {
		most = max(most, m)
	}
	return most
}

// Special is one figure that is not a load on all peers.
type Special struct {
	Name  string  `json:"name"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
	Note  string  `json:"note"`
}

const resultVersion = 1

func (b *bench) newResult() *Result {
	m := Machine{
		CPU: procField("/proc/cpuinfo", "model name"), Cores: runtime.NumCPU(), MemoryGiB: number(procField("/proc/meminfo", "MemTotal"), 0) >> 20,
		Kernel: readFile("/proc/sys/kernel/osrelease"), Load: readFile("/proc/loadavg"), Versions: map[string]string{"go": runtime.Version()},
	}
	for _, name := range []string{"fio", "nbdkit", "qemu-nbd", "nbdfuse"} {
		m.Versions[name], _, _ = strings.Cut(b.exec(name, "--version"), "\n")
	}
	command := "go run ./bench"
	flag.Visit(func(f *flag.Flag) {
		if !slices.Contains([]string{"out", "binary", "profile"}, f.Name) { // paths of this machine
			command += fmt.Sprintf(" -%s='%s'", f.Name, f.Value)
		}
	})
	return &Result{Version: resultVersion, When: time.Now().UTC().Truncate(time.Second), Command: command, Machine: m,
		Rounds: b.rounds, Seconds: b.seconds, SizeMiB: b.sizeMiB}
}

// special records a figure and prints it as progress.
func (r *Result) special(name string, value float64, unit, note string) {
	r.Specials = append(r.Specials, Special{name, value, unit, note})
	fmt.Fprintf(os.Stderr, "  %-34s %10.4g %s\n", name, value, unit)
}

// specialValue returns a special figure, or NaN if it was not measured.
func (r *Result) specialValue(name string) float64 {
	if i := slices.IndexFunc(r.Specials, func(s Special) bool { return s.Name == name }); i >= 0 {
		return r.Specials[i].Value
	}
	return math.NaN()
}

func (r *Result) write(path string) {
	check(os.WriteFile(path, append(must(json.MarshalIndent(r, "", " ")), '\n'), 0o644))
}

func readResult(path string) *Result {
	var r Result
	if err := json.Unmarshal(must(os.ReadFile(path)), &r); err != nil {
		check(fmt.Errorf("read %s: %w", path, err))
	}
	if r.Version != resultVersion {
		check(fmt.Errorf("read %s: version %d, this program reads %d: measure again", path, r.Version, resultVersion))
	}
	return &r
}

// stat is the median and the range of some samples.
type stat struct {
	n                int
	median, min, max float64
}

func newStat(values []float64) stat {
	if len(values) == 0 {
		return stat{median: math.NaN(), min: math.NaN(), max: math.NaN()}
	}
	s := slices.Sorted(slices.Values(values))
	mid := s[len(s)/2]
	if len(s)%2 == 0 {
		mid = (s[len(s)/2-1] + s[len(s)/2]) / 2
	}
	return stat{n: len(s), median: mid, min: s[0], max: s[len(s)-1]}
}

// medianWithin returns a distribution-free 95 % confidence interval for the median, using the normal
// approximation of the sign test.
func medianWithin(values []float64) (low, high float64) {
	s := slices.Sorted(slices.Values(values))
	n := float64(len(s))
	cut := int(math.Floor((n - 1.96*math.Sqrt(n)) / 2))
	if cut < 1 {
		return math.Inf(-1), math.Inf(1)
	}
	return s[cut-1], s[len(s)-cut]
}

// over returns the ratio of the medians and its extremes.
func (s stat) over(b stat) stat {
	return stat{n: min(s.n, b.n), median: s.median / b.median, min: s.min / b.max, max: s.max / b.min}
}

// spread returns half the range, relative to the median.
func (s stat) spread() float64 { return (s.max - s.min) / 2 / s.median }

// of gathers one figure of all samples of a job on a peer.
func (r *Result) of(job, peer string, figure func(*Sample) float64) stat {
	var values []float64
	for i := range r.Samples {
		if s := &r.Samples[i]; s.Job == job && s.Peer == peer {
			values = append(values, figure(s))
		}
	}
	return newStat(values)
}

// The figures that tables and targets use.
func iops(s *Sample) float64        { return s.IOPS }
func bytesPerSec(s *Sample) float64 { return s.BytesPerSec }
func p50(s *Sample) float64         { return s.P50Micros }
func p99(s *Sample) float64         { return s.P99Micros }
func p999(s *Sample) float64        { return s.P999Micros }
func diskPerByte(s *Sample) float64 { return float64(s.DiskBytes) / float64(s.ClientBytes) }
func peerPerByte(s *Sample) float64 { return float64(s.PeerBytes) / float64(s.ClientBytes) }
func memory(s *Sample) float64      { return float64(s.memory()) }
func elapsed(s *Sample) float64     { return s.ElapsedSecond }
func cpuPerRequest(s *Sample) float64 {
	return s.cpu() * 1e6 / float64(s.Requests)
}
func cpuPerGiB(s *Sample) float64 { return s.cpu() / (float64(s.ClientBytes) / (1 << 30)) }
