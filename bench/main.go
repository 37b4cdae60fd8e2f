// Command bench measures blockrepl as `setup` configures it. Only the figures of one run are comparable, since
// absolute figures depend on the machine. README.md describes the method.
//
//	go run ./bench                          all parts that the manual shows
//	go run ./bench -publish                 the same, and write them into the manual (`make bench`)
//	go run ./bench -parts paths,others      only these; -help lists all
//	BENCH_DIR=/mnt/disk go run ./bench      use this disk
//	go run ./bench -fleet 100               a large cluster that heals and drains
//	go run ./bench -from FILE               redo the tables from a JSON file
//
// `make deps` installs fio and the peers. The exit status is 1 if a measurement or a check has failed.
//
// The manual's parts (production.go, recovery.go, idle.go, stores.go, paths.go, neighbours.go, scale.go, disk.go, postgres.go,
// links.go) use a site (site.go). publish.go writes their tables.
//
// The part others runs jobs (jobs.go) on peers (peers.go). A scenario (away.go, pairs.go,
// memory.go, sums.go, fleet.go) has its own cluster (cluster.go). All end in samples (result.go), which report.go
// compares with each other and with targets.go.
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
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

var (
	onlyParts           string
	onlyJobs, onlyPeers regexp.Regexp

	publish      = flag.Bool("publish", false, "write the figures into "+publishedFile+" and the pages that show them")
	warmMiB      = flag.Int64("warm", 384, "MiB after which a journal reuses its files and memory, as that of a long-running server does")
	withCeph     = flag.Bool("ceph", false, "the part others also measures Ceph RBD, whose Debian packages are unpacked into bin/ceph")
	rounds       = flag.Int("rounds", 3, "how often each job runs")
	seconds      = flag.Float64("seconds", 1, "seconds of one load")
	sizeMiB      = flag.Int64("size", 256, "MiB of the volume")
	linkMbit     = flag.Int("link", 250, "Mbit/s of each link in the part links")
	imageFile    = flag.String("image", "", "the part links imports this disk image `FILE`, raw or qcow2 (default: ext4 with files of /usr)")
	idleVolumes  = flag.Int("idle", 500, "volumes of the part idle; the manual's table needs the default")
	outDir       = flag.String("out", "bench/out", "write results.json and RESULTS.md into `DIR`")
	fromFile     = flag.String("from", "", "read the samples of `FILE` instead of measuring")
	binary       = flag.String("binary", "", "measure this blockrepl `PROGRAM` (default: build ./cmd/blockrepl)")
	profileDir   = flag.String("profile", "", "write a CPU profile of every blockrepl server and job into `DIR`")
	fleetSize    = flag.Int("fleet", 0, "instead of the parts, run `N` servers with ten times as many volumes, and kill and drain some")
	fleetTLS     = flag.Bool("fleet-tls", true, "those servers use TLS between them")
	fleetTimeout = flag.Duration("fleet-timeout", 2*time.Second, "peer_timeout of those servers")
)

func sizeBytes() int64 { return *sizeMiB << 20 }

// bench holds the state of one run of the benchmark: its directories, its clusters and its results.
type bench struct {
	ctx      context.Context  // canceled by Ctrl-C
	dir      string           // for the servers' data
	journals string           // for the servers' journals; "" puts them with the data
	logs     string           // for the servers' logs
	tmp      string           // for everything else
	content  string           // the file that is copied to every disk
	part     string           // the name of the benchmark part that is running
	sites    map[string]*site // the clusters that several parts share, by directory and size
	atEnd    undo
	res      *result
	mu       sync.Mutex // guards res.Problems
}

// part is a measurement that -parts selects.
type part struct {
	name   string
	run    func(*bench)
	tables func(*result) string // formats the results for the manual; if nil, the part runs only on request
}

// parts lists the measurements in the order in which they run.
var parts = []part{
	{"production", (*bench).production, (*result).productionTables},
	{"recovery", (*bench).recovery, (*result).recoveryTable}, // before the parts that leave their shared servers running
	{"idle", (*bench).idle, (*result).idleTable},
	{"links", (*bench).links, (*result).linkTable},
	{"stores", (*bench).stores, (*result).storeTables},
	{"paths", (*bench).paths, (*result).pathTables},
	{"neighbours", (*bench).neighbours, (*result).neighbourTable},
	{"scale", (*bench).scale, (*result).scaleTables},
	{"disk", (*bench).disk, (*result).diskTables},
	{"postgres", (*bench).postgres, (*result).postgresTable},
	{"others", withTestData((*bench).runJobs), nil},
	{"away", withTestData((*bench).away), nil},
	{"far", withTestData((*bench).far), nil},
	{"past", withTestData(func(b *bench) { b.past(1); b.past(2) }), nil},
	{"sums", withTestData((*bench).sums), nil},
	{"memory", withTestData((*bench).memory), nil},
	{"crowds", (*bench).crowds, nil},
}

// choose returns the parts named in a comma-separated list. An empty list selects the parts that the manual shows.
func choose(list string) (chosen []part) {
	names := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	for _, name := range names {
		if !slices.ContainsFunc(parts, func(p part) bool { return p.name == name }) {
			failf("there is no part %q; -help lists them", name)
		}
	}
	for _, p := range parts {
		if slices.Contains(names, p.name) || len(names) == 0 && p.tables != nil {
			chosen = append(chosen, p)
		}
	}
	return chosen
}

func main() {
	partNames := ""
	jobNames := ""
	peerNames := ""
	for _, p := range parts {
		partNames += " " + p.name
	}
	for _, j := range jobs {
		jobNames += " " + j.name
	}
	for _, k := range kinds {
		peerNames += " " + k.name
	}
	flag.StringVar(&onlyParts, "parts", "", "run these `PARTS`, with commas (default: the first ten):"+partNames)
	flag.TextVar(&onlyJobs, "jobs", regexp.MustCompile(""), "of the part others, only jobs that match `REGEX`:"+jobNames)
	flag.TextVar(&onlyPeers, "peers", regexp.MustCompile(""), "of the part others, only peers that match `REGEX`:"+peerNames)
	flag.Parse()
	if flag.NArg() > 0 || *rounds < 1 || *seconds <= 0 || *sizeMiB < 1 || *warmMiB < 1 {
		fmt.Fprintln(os.Stderr, "bench: want only flags, and -rounds, -seconds, -size and -warm above 0; see -help")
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
		b.res = readResult(*fromFile)
		b.finish()
		return
	}
	chosen := choose(onlyParts)
	if *fleetSize > 0 {
		chosen = []part{{"fleet", func(b *bench) { b.withPlace(func() { b.runFleet(*fleetSize) }) }, nil}}
	}
	b.res, b.tmp, b.sites = b.newResult(), subdir(""), map[string]*site{}
	b.logs = b.tmp
	defer os.RemoveAll(b.tmp)
	defer b.atEnd.run()
	if *binary == "" {
		*binary = b.build("cmd/blockrepl", "blockrepl", "")
	}
	b.problem(catch(func() { b.measure(chosen) }))
	if len(b.res.Samples) == 0 {
		failf("nothing was measured; -help lists the parts, jobs and peers")
	}
	b.res.write(filepath.Join(*outDir, "results.json")) // partial results are worth keeping
	b.finish()
	if len(b.res.Problems) > 0 {
		failf("%s; RESULTS.md lists all failures", b.res.Problems[0])
	}
}

// finish reports the results, and publishes those of the parts that had no failure.
func (b *bench) finish() {
	b.res.report(*outDir)
	if *publish {
		b.res.publish(filepath.Dir(must(output(context.Background(), "go", "env", "GOMOD"))))
	}
}

// build builds a program of this source tree, and returns its path.
func (b *bench) build(pkg, name, ldflags string) string {
	path := b.tmp + "/" + name
	b.exec("env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-ldflags="+ldflags, "-o", path, "github.com/blockrepl/blockrepl/"+pkg)
	return path
}

func (b *bench) measure(chosen []part) {
	run := describeRun()
	for _, p := range chosen {
		b.part = p.name
		failed := len(b.res.Problems)
		took := timed(func() { b.attempt(p.name, func() { p.run(b) }) })
		fmt.Fprintf(os.Stderr, "%s took %.0f s\n", p.name, took)
		if len(b.res.Problems) == failed {
			b.res.Runs[p.name] = run
		}
	}
}

// undo holds the steps of a cleanup.
type undo []func()

func (u *undo) add(step func()) { *u = append(*u, step) }

// run runs the cleanup steps in reverse order.
func (u *undo) run() {
	for _, step := range *u {
		defer step()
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

// abort is the value with which check panics to end a failed measurement. catch recovers it.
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
