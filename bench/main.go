// Command bench measures blockrepl beside other servers. Only the figures of one run are comparable, since
// absolute figures depend on the machine. docs/performance.md describes the method.
//
//	go run ./bench [-jobs REGEX] [-peers REGEX] [-rounds N] [-out DIR]
//	BENCH_DIR=/mnt/disk go run ./bench      use this file system instead of memory
//	BENCH_JOURNAL=/mnt/disk go run ./bench  use it only for the journals of the jobs
//	go run ./bench -fleet 100               a large cluster that heals and drains
//	go run ./bench -from FILE               redo the tables from a JSON file
//
// `make deps` installs fio and the peers. The exit status is 1 if a measurement or a check has failed.
//
// A job (jobs.go) runs on all peers (peers.go). A scenario (away.go, pairs.go, scale.go, sums.go, fleet.go) has its own
// cluster (cluster.go). Both end in samples (result.go), which report.go compares with each other and with targets.go.
//
// A measurement is written like a test: check and must abort it at the first error, deferred calls
// clean up, also after Ctrl-C, and bench.attempt records the error and continues with the next one.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"time"
)

var (
	onlyJobs, onlyPeers regexp.Regexp

	withCeph     = flag.Bool("ceph", false, "also measure Ceph RBD, whose Debian packages are unpacked into bin/ceph")
	rounds       = flag.Int("rounds", 3, "how often each job runs")
	seconds      = flag.Float64("seconds", 3, "seconds of one load")
	sizeMiB      = flag.Int64("size", 512, "MiB of the volume")
	outDir       = flag.String("out", "bench/out", "write results.json and RESULTS.md into `DIR`")
	fromFile     = flag.String("from", "", "read the samples of `FILE` instead of measuring")
	binary       = flag.String("binary", "", "measure this blockrepl `PROGRAM` (default: build ./cmd/blockrepl)")
	profileDir   = flag.String("profile", "", "write a CPU profile of every blockrepl server and job into `DIR`")
	fleetSize    = flag.Int("fleet", 0, "instead of the jobs, run `N` servers with ten times as many volumes, and kill and drain some")
	fleetTLS     = flag.Bool("fleet-tls", true, "those servers use TLS between them")
	fleetTimeout = flag.Duration("fleet-timeout", 2*time.Second, "peer_timeout of those servers")
)

func sizeBytes() int64 { return *sizeMiB << 20 }

// bench is one run.
type bench struct {
	ctx      context.Context // canceled by Ctrl-C
	dir      string          // for the servers' data
	journals string          // for their journals; "": with the data
	logs     string          // for their logs
	tmp      string          // for everything else
	content  string          // the file that is copied to every disk
	res      *result
	mu       sync.Mutex // guards res.Problems
}

// scenarios are selected by -jobs and -peers, like the jobs.
var scenarios = []struct {
	job, peer string
	run       func(*bench)
}{
	{"away", "blockrepl-3", (*bench).away},
	{"door", "blockrepl-3", (*bench).door},
	{"far", "blockrepl-3", (*bench).far},
	{"past", "blockrepl-1", func(b *bench) { b.past(1) }},
	{"past", "blockrepl-2", func(b *bench) { b.past(2) }},
	{"sums", "blockrepl-1", (*bench).sums},
	{"scale", "blockrepl-1", (*bench).scale},
}

func main() {
	jobNames, peerNames := "", ""
	for _, j := range jobs {
		jobNames += " " + j.name
	}
	for _, k := range kinds {
		peerNames += " " + k.name
	}
	flag.TextVar(&onlyJobs, "jobs", regexp.MustCompile(""), "only jobs that match `REGEX`:"+jobNames+" away door far past sums scale")
	flag.TextVar(&onlyPeers, "peers", regexp.MustCompile(""), "only peers that match `REGEX`:"+peerNames)
	flag.Parse()
	if flag.NArg() > 0 || *rounds < 1 || *seconds <= 0 || *sizeMiB < 1 {
		fmt.Fprintln(os.Stderr, "bench: want only flags, and -rounds, -seconds and -size above 0; see -help")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := catch((&bench{ctx: ctx}).run); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func (b *bench) run() {
	check(os.MkdirAll(*outDir, 0o755))
	if *fromFile != "" {
		readResult(*fromFile).report(*outDir)
		return
	}
	b.res, b.tmp = b.newResult(), subdir("")
	b.logs = b.tmp
	defer os.RemoveAll(b.tmp)
	if *binary == "" {
		*binary = b.build("blockrepl", "")
	}
	b.problem(catch(func() { b.withPlace(b.measure) }))
	if len(b.res.Samples) == 0 {
		failf("nothing was measured; -help lists the jobs and peers")
	}
	b.res.write(filepath.Join(*outDir, "results.json")) // partial results are worth keeping
	b.res.report(*outDir)
	if len(b.res.Problems) > 0 {
		failf("%s; RESULTS.md lists all failures", b.res.Problems[0])
	}
}

// build builds the program from this source tree, and returns its path.
func (b *bench) build(name, ldflags string) string {
	path := b.tmp + "/" + name
	b.exec("env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-ldflags="+ldflags, "-o", path, "github.com/blockrepl/blockrepl/cmd/blockrepl")
	return path
}

func (b *bench) measure() {
	if *fleetSize > 0 {
		b.runFleet(*fleetSize)
		return
	}
	b.makeContent()
	b.runJobs()
	for _, s := range scenarios {
		if onlyJobs.MatchString(s.job) && onlyPeers.MatchString(s.peer) {
			b.attempt(s.job+" on "+s.peer, func() { s.run(b) })
		}
	}
}

// attempt runs f and records a failure, since a comparison with one figure missing is better than none.
// After Ctrl-C it aborts its caller too.
func (b *bench) attempt(what string, f func()) {
	err := catch(f)
	check(b.ctx.Err())
	if err != nil {
		b.problem(fmt.Errorf("%s: %w", what, err))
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

func failf(format string, args ...any) { check(fmt.Errorf(format, args...)) }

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
