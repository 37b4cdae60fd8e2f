// Command bench measures blockrepl beside other NBD servers, in one run on one machine.
// docs/performance.md describes the method.
//
//	go run ./bench [-quick] [-stages] [-jobs REGEX] [-peers REGEX] [-rounds N] [-out DIR]
//	BENCH_DIR=/mnt/disk go run ./bench      use this file system instead of memory
//	go run ./bench -fleet 100               a large cluster that heals and drains (fleet.go)
//	go run ./bench -from FILE               redo the tables and the plot from a JSON file
//
// Only the figures of one run are comparable: absolute figures depend on the machine.
//
// The path of a figure: place.go (the file system) → peers.go, cluster.go (the servers) → jobs.go,
// fio.go, floor.go, fs.go, away.go, pairs.go, scale.go (the loads) → measure.go (their cost) →
// result.go (the JSON) → targets.go, table.go, svg.go, report.go (the report).
//
// A measurement is written like a test: check and must abort it at the first error, deferred calls
// clean up, also after Ctrl-C, and bench.attempt records the error and continues with the next one.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"syscall"
	"time"
)

// bench is one run.
type bench struct {
	// The flags.
	quick, stages, ceph        bool
	jobs, peers                regexp.Regexp
	rounds, fleet              int
	fleetTimeout               time.Duration
	seconds                    float64
	sizeMiB                    int64
	out, from, binary, profile string

	ctx     context.Context // canceled by Ctrl-C
	dir     string          // for the servers' data
	tmp     string          // for everything else
	content string          // the file that is copied to every disk
	res     *Result
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b := &bench{ctx: ctx}
	b.parseFlags()
	if err := catch(b.run); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func (b *bench) parseFlags() {
	jobNames, peerNames := "", ""
	for _, j := range jobs {
		jobNames += " " + j.name
	}
	for _, k := range kinds {
		peerNames += " " + k.name
	}
	flag.BoolVar(&b.quick, "quick", false, "run only the main jobs, briefly: about 3 minutes")
	flag.TextVar(&b.jobs, "jobs", regexp.MustCompile(""), "only jobs that match `REGEX`:"+jobNames+" away door far past scale")
	flag.TextVar(&b.peers, "peers", regexp.MustCompile(""), "only peers that match `REGEX`:"+peerNames)
	flag.BoolVar(&b.ceph, "ceph", false, "also measure Ceph RBD, whose Debian packages are unpacked into bin/ceph")
	flag.IntVar(&b.rounds, "rounds", 0, "rounds (default 3, quick 2)")
	flag.Float64Var(&b.seconds, "seconds", 0, "seconds of one load (default 3, quick 1)")
	flag.Int64Var(&b.sizeMiB, "size", 0, "MiB of the volume (default 512, quick 256)")
	flag.StringVar(&b.out, "out", "bench/out", "write results.json, RESULTS.md and results.svg into `DIR`")
	flag.StringVar(&b.from, "from", "", "read the samples of `FILE` instead of measuring")
	flag.StringVar(&b.binary, "binary", "", "measure this blockrepl `PROGRAM` (default: build ./cmd/blockrepl)")
	flag.BoolVar(&b.stages, "stages", false, "also report how long each stage of a request takes in blockrepl")
	flag.StringVar(&b.profile, "profile", "", "write a CPU profile of every blockrepl server and job into `DIR`")
	flag.IntVar(&b.fleet, "fleet", 0, "instead of the jobs, run `N` servers with ten times as many volumes, and kill and drain some")
	flag.DurationVar(&b.fleetTimeout, "fleet-timeout", 2*time.Second, "peer_timeout of those servers")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "bench: unexpected argument %q; see -help\n", flag.Arg(0))
		os.Exit(2)
	}
	if b.quick {
		b.rounds, b.seconds, b.sizeMiB = cmp.Or(b.rounds, 2), cmp.Or(b.seconds, 1), cmp.Or(b.sizeMiB, 256)
	}
	b.rounds, b.seconds, b.sizeMiB = cmp.Or(b.rounds, 3), cmp.Or(b.seconds, 3), cmp.Or(b.sizeMiB, 512)
}

func (b *bench) run() {
	check(os.MkdirAll(b.out, 0o755))
	if b.from != "" {
		readResult(b.from).report(b.out)
		return
	}
	b.installTools()
	b.res = b.newResult()
	b.tmp = must(os.MkdirTemp("", "blockrepl-bench-"))
	defer os.RemoveAll(b.tmp)
	if b.binary == "" {
		b.binary = filepath.Join(b.tmp, "blockrepl")
		b.exec("env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-o", b.binary, "github.com/blockrepl/blockrepl/cmd/blockrepl")
	}
	b.binary = must(filepath.Abs(b.binary))
	b.makeContent()
	err := catch(func() { b.withPlace(b.measureAll) })
	if len(b.res.Samples)+len(b.res.Specials) > 0 { // partial results are worth keeping
		b.res.write(filepath.Join(b.out, "results.json"))
		if b.fleet == 0 { // it has printed its figures, and meets none of the report's targets
			b.res.report(b.out)
		}
	}
	check(err)
}

func (b *bench) measureAll() {
	if b.fleet > 0 {
		b.runFleet()
		return
	}
	if b.jobs.MatchString("floor") || b.peers.MatchString("floor") {
		b.attempt("floor", b.floors)
	}
	b.runRounds()
	for _, s := range []struct {
		job, peer string
		run       func()
	}{
		{"away", "blockrepl-3", b.away},
		{"door", "blockrepl-3", b.door},
		{"far", "blockrepl-3", b.far},
		{"past", "blockrepl-1", func() { b.past(1) }},
		{"past", "blockrepl-2", func() { b.past(2) }},
		{"scale", "blockrepl-1", b.memoryUnderLoad},
		{"scale", "blockrepl-1", b.manyVolumes},
	} {
		if b.jobs.MatchString(s.job) && b.peers.MatchString(s.peer) && (!b.quick || s.job == "away") {
			b.attempt(s.job+" on "+s.peer, s.run)
		}
	}
}

// attempt runs f and records a failure in the result, since a comparison with one figure missing is
// better than none. After Ctrl-C it aborts its caller too.
func (b *bench) attempt(what string, f func()) {
	err := catch(f)
	check(b.ctx.Err())
	if err != nil {
		b.res.Problems = append(b.res.Problems, what+": "+err.Error())
		fmt.Fprintf(os.Stderr, "bench: %s: %v\n", what, err)
	}
}

// abort is the panic value of check.
type abort struct{ err error }

// check unwinds to the nearest catch if err is not nil.
func check(err error) {
	if err != nil {
		panic(abort{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// catch runs f and returns the error that aborted it. Other panics pass through.
func catch(f func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case abort:
			err = r.err
		default:
			panic(r)
		}
	}()
	f()
	return nil
}
