package main

import (
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestTidyTablesOfTheManualAreCurrent(t *testing.T) {
	repository := os.DirFS("../../..")
	for _, table := range tables {
		got, err := fs.ReadFile(repository, table.page)
		if err != nil {
			t.Fatal(err)
		}
		if want, err := table.update(repository, string(got)); err != nil {
			t.Errorf("%s: %v", table.page, err)
		} else if string(got) != want {
			t.Errorf("%s is out of date; type: go run ./cmd/blockrepl/doctables", table.page)
		}
	}
}

func TestTablesFollowTheSource(t *testing.T) {
	const (
		metrics = "| metric | type | shows |\n|---|---|---|\n"
		events  = "| kind | what | `args` |\n|---|---|---|\n"
		limit   = "<!-- blockrepl/client.most -->"
	)
	for name, c := range map[string]struct {
		update                      update
		source, page, want, wantErr string
	}{
		"metric": {update: updateMetrics, source: `func f() { e.Counter("n", 1, "a|b") }`,
			page: metrics + "| old |\n\nrest", want: metrics + "| `blockrepl_n` | counter | a\\|b |\n\nrest"},
		"family of metrics": {update: updateMetrics, source: `func f(of string) { e.Gauge(of+"_n", 1, of) }; func g() { f("b"); f("a") }`,
			page: metrics, want: metrics + "| `blockrepl_a_n` | gauge | a |\n| `blockrepl_b_n` | gauge | b |\n\n"},
		"computed metric": {update: updateMetrics, source: `func f() { e.Gauge(name(), 1, "x") }`, page: metrics, wantErr: "name()"},
		"event": {update: updateEvents, source: `const EventUp EventKind = "up" // a door (proxy) is up (id, at)`,
			page: events, want: events + "| `up` | a door (proxy) is up | id, at |\n\n"},
		"unexplained event": {update: updateEvents, source: `const EventUp EventKind = "up"`, page: events, wantErr: "no comment"},
		"lost table":        {update: updateEvents, wantErr: "no table"},
		"limit":             {update: updateLimits, source: "const one, most = 1 << 20, 3 * one", page: limit + "2 MiB", want: limit + "3 MiB"},
		"wrong unit":        {update: updateLimits, source: "const most = 1000", page: limit + "1 KiB", wantErr: "no whole number"},
		"renamed limit":     {update: updateLimits, page: limit + "1", wantErr: "no known constant"},
	} {
		got, err := c.update(fstest.MapFS{"blockrepl/client/a.go": {Data: []byte("package client\n" + c.source + "\n")}}, c.page)
		switch {
		case c.wantErr == "" && (err != nil || got != c.want):
			t.Errorf("%s: got %q, %v, want %q", name, got, err, c.want)
		case c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr)):
			t.Errorf("%s: got the error %v, want %q", name, err, c.wantErr)
		}
	}
}
