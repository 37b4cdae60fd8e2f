package main

import (
	"os"
	"strings"
	"testing"
)

func TestFsyncsCountInLatencyButNotInRate(t *testing.T) {
	f := parseFio(must(os.ReadFile("testdata/fio-fsync.json")))
	for unit, want := range (figures{iops: 6411, clientBytes: 6411 * 4096, p50: 47 + 43, p99: 200 + 554, clientBusy: 25}) {
		if f[unit] != want {
			t.Errorf("got %g %s, want %g", f[unit], unit, want)
		}
	}
}

func TestBadInputAborts(t *testing.T) {
	for _, text := range []string{``, `{}`, `{"jobs":[{"error":5,"read":{"total_ios":1}}]}`, `{"jobs":[{"error":0}]}`} {
		if catch(func() { parseFio([]byte(text)) }) == nil {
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
		{"randwrite-4k-qd1", "nbdkit", figures{iops: 4000}},
		{"fsync-4k-qd1", "nbdkit", figures{iops: 2000}},
		{"randwrite-4k-qd1", "blockrepl-3", figures{iops: 1100}},
		{"randwrite-4k-qd1", "blockrepl-3", figures{iops: 900}},
		{"randwrite-4k-qd32", "blockrepl-3", figures{p99Ratio: 3}},
		{"failover", "", figures{"s": 0.7}},
	}}
	for i := range 24 {
		r.Samples = append(r.Samples, sample{"pairs", "", figures{"rank": float64(24 - i)}})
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
