package main

import (
	"os"
	"strings"
	"testing"
)

func TestFsyncsCountInLatencyButNotInRate(t *testing.T) {
	f := parseFio(must(os.ReadFile("testdata/fio-fsync.json")), 1)[0]
	for unit, want := range (figures{iops: 6411, clientBytes: 6411 * 4096, p50: 47 + 43, p99: 200 + 554, clientBusy: 25}) {
		if f[unit] != want {
			t.Errorf("got %g %s, want %g", f[unit], unit, want)
		}
	}
}

func TestBadInputAborts(t *testing.T) {
	for _, text := range []string{``, `{}`, `{"jobs":[{"error":5,"read":{"total_ios":1}}]}`, `{"jobs":[{"error":0}]}`} {
		if catch(func() { parseFio([]byte(text), 1) }) == nil {
			t.Errorf("fio's result %q: got no error", text)
		}
	}
	path := t.TempDir() + "/results.json"
	(&result{Version: 99}).write(path)
	if err := catch(func() { readResult(path) }); err == nil || !strings.Contains(err.Error(), "version 99") {
		t.Errorf("got %v, want an error that names version 99", err)
	}
}

func TestReportComparesAndJudges(t *testing.T) {
	dir := t.TempDir()
	r := &result{Version: resultVersion, Problems: []string{"FAILED: no fio"}, Samples: []sample{
		{"others", "randwrite-4k-qd1", "nbdkit", figures{iops: 4000}},
		{"others", "fsync-4k-qd1", "nbdkit", figures{iops: 2000}},
		{"others", "randwrite-4k-qd1", "blockrepl-3", figures{iops: 1100}},
		{"others", "randwrite-4k-qd1", "blockrepl-3", figures{iops: 900}},
		{"others", "randwrite-4k-qd32", "blockrepl-3", figures{p99Ratio: 3}},
		{"away", "failover", "", figures{"s": 0.7}},
	}}
	for i := range 24 {
		r.Samples = append(r.Samples, sample{"far", "pairs", "", figures{"rank": float64(24 - i)}})
	}
	r.write(dir + "/results.json")
	readResult(dir + "/results.json").report(dir)
	got := strings.Join(strings.Fields(readFile(dir+"/RESULTS.md")), " ")
	for text, want := range map[string]bool{
		"2000 ×1.00 | 1000 ±10% ×0.50": true, // as durable writes, nbdkit counts with its flushes
		"4000 ×1.00 | 1000 ±10% ×0.25": true,
		"≥ 0.22 × nbdkit | 0.25 | met": true,
		"≤ 0.5 | 0.7 | missed":         true,
		"12.5 (7 to 18 with 95 %":      true, // as in tables of the sign test
		"- FAILED: no fio":             true,
		"× quorum":                     false, // it was not measured
		p99Ratio:                       false, // its target needs a disk
	} {
		if strings.Contains(got, text) != want {
			t.Errorf("the report contains %q: got %t, want %t\n%s", text, !want, want, got)
		}
	}
}

func TestMixedLoadCountsReadsAndWrites(t *testing.T) {
	f := parseFio([]byte(`{"jobs":[{"read":{"iops":70,"total_ios":140},"write":{"iops":30,"total_ios":60}}]}`), 1)[0]
	if f[iops] != 100 || f[requests] != 200 {
		t.Errorf("got %g a second and %g in all, want 100 and 200", f[iops], f[requests])
	}
}

// No figure of the manual is typed by hand.
func TestManualShowsThePublishedResults(t *testing.T) {
	r := readResult("../" + publishedFile)
	for _, name := range publishedPages {
		if page := readFile("../" + name); !marked.MatchString(page) || r.fillIn(page) != page {
			t.Errorf("%s differs from the results; run: go run ./bench -from %s -publish", name, publishedFile)
		}
	}
}

func TestAimsRepeatNoFigureOfTheNeighbours(t *testing.T) {
	busy := busyLoads[0].name
	r := &result{Samples: []sample{
		{"neighbours", busy, quietAlone, figures{iops: 1000}},
		{"neighbours", busy, quietBeside, figures{iops: 410, p99: 5341}},
	}}
	got := strings.Join(strings.Fields(r.aimTable()), " ")
	if !strings.Contains(got, "quiet alone | met |") || !strings.Contains(got, "≤ 5000 | missed |") || strings.Contains(got, "41") {
		t.Errorf("want verdicts without figures: %s", got)
	}
}

func TestPublishingKeepsOtherPartsAndNamesTheirMachines(t *testing.T) {
	root := t.TempDir()
	check(os.Mkdir(root+"/bench", 0o755))
	check(os.MkdirAll(root+"/docs/planning", 0o755))
	(&result{Version: resultVersion}).write(root + "/" + publishedFile)
	check(os.WriteFile(root+"/README.md", []byte("makes <!-- bench:headline -->0<!-- /bench --> writes"), 0o644))
	check(os.WriteFile(root+"/bench/README.md", nil, 0o644))
	check(os.WriteFile(root+"/docs/planning/sizing.md", []byte("<!-- bench:costs --><!-- /bench -->"), 0o644))
	check(os.WriteFile(root+"/docs/planning/performance.md", []byte("<!-- bench:machine --><!-- /bench --><!-- bench:aims --><!-- /bench --> and <!-- bench:postgres --><!-- /bench -->"), 0o644))
	paths := []sample{
		{"paths", writeDeep.name, atMaster, figures{iops: 700}},
		{"paths", writeDeep.name, withoutTLS, figures{iops: 800}},
		{"paths", writeDeep.name, floor, figures{iops: 1000}},
	}
	production := []sample{{"production", writeDeep.name, onVolume, figures{iops: 25349}}}
	postgres := func(rate float64) []sample {
		return []sample{{"postgres", "1 client", bareDisk, figures{tps: rate}}, {"postgres", "1 client", onVolume, figures{tps: 100}}}
	}
	for i, step := range []struct {
		machine, passed string
		samples         []sample
		want            []string
	}{
		{"one", "paths", paths, []string{"-->thousands of<!--", "≥ 0.85 × floor | 0.8 | missed", "Not measured"}},
		{"one", "production", production, []string{"makes <!-- bench:headline -->25,300<!-- /bench --> writes"}},
		{"one", "postgres", postgres(400), []string{"25,300", "| 400 | | 0.25 |"}},
		{"one", "", postgres(500), []string{"25,300", "| 400 |"}}, // the part has failed
		{"two", "postgres", postgres(200), []string{"25,300", "| 200 | | 0.50 |", "The machine: one.", "postgres are from a run, on another machine: two."}},
	} {
		(&result{Machine: step.machine, Runs: map[string]string{step.passed: "a run"}, Samples: step.samples}).publish(root)
		got := strings.Join(strings.Fields(readFile(root+"/README.md")+readFile(root+"/docs/planning/performance.md")), " ")
		for _, want := range step.want {
			if !strings.Contains(got, want) {
				t.Errorf("step %d: the pages lack %q:\n%s", i, want, got)
			}
		}
	}
	if got := readFile(root + "/docs/planning/sizing.md"); !strings.Contains(got, writeDeep.name) {
		t.Errorf("the block of costs in the page on sizing was not filled in: %s", got)
	}
}

func TestProfileOfLocksSkipsIdleWaits(t *testing.T) {
	const profile = `--- contention:
cycles/second=1000
500 3 @ 0x1 0x2 0x3
#	0x1	sync.(*Mutex).Lock+0x1	mutex.go:46
#	0x2	github.com/cockroachdb/pebble/v2.(*commitPipeline).prepare+0x2	commit.go:1
#	0x3	example.org/journal.(*Log).Write+0x3	write.go:1

9000 1 @ 0x4 0x5
#	0x4	runtime.selectgo+0x1	select.go:1
#	0x5	example.org/server.(*Volume).runLoop+0x2	loop.go:1
`
	if got := lockWaits(profile); len(got) != 1 || got["pebble.(*commitPipeline).prepare"] != 0.5 {
		t.Errorf("got %v, want half a second in prepare", got)
	}
}

func TestRecoveryTableJudgesAndInventsNothing(t *testing.T) {
	r := &result{Samples: []sample{{"recovery", newCopy, "", figures{ofNbdcopy: 2.6, besideLight: 0.9}},
		{"recovery", newCopy + onColdMemory, "", figures{ofNbdcopy: 3.1}}}}
	got := strings.Join(strings.Fields(r.block("recovery")+r.block("aims")), " ")
	for _, want := range []string{"`nbdcopy` | 2.6 | |", "cold memory | 3.1 | |", "a second | 0.9 | |", "| ≤ 2.5 | missed |", "| ≥ 0.8 | met |"} {
		if !strings.Contains(got, want) {
			t.Errorf("the tables lack %q: %s", want, got)
		}
	}
	if strings.Contains(got, "≤ 7") {
		t.Errorf("a restore is judged without a figure: %s", got)
	}
}
