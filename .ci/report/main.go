// Command report condenses the output of `go test -json`. It prints a line for each package, the
// output of failed tests, the running tests at intervals, and at the end the skipped and failed
// tests. The exit status of the tests is left to the caller (.ci/test).
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

const progressEvery = 15 * time.Second

// event is one line of input; see `go doc cmd/test2json`.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

// id names a test, or a package if test is empty.
type id struct{ pkg, test string }

func (i id) String() string { return strings.TrimSuffix(path.Base(i.pkg)+"."+i.test, ".") }

type report struct {
	w       io.Writer
	output  map[id][]string     // the output so far of each unfinished test and package
	running map[string]bool     // the top-level tests that are running now
	skipped map[string][]string // tests by reason
	failed  []string
	passed  int
}

func main() { run(os.Stdin, os.Stdout) }

func run(in io.Reader, out io.Writer) {
	lines := make(chan []byte)
	go func() {
		defer close(lines)
		for r, err := bufio.NewReader(in), error(nil); err == nil; {
			var line []byte
			line, err = r.ReadBytes('\n')
			lines <- line
		}
	}()
	r := report{w: out, output: map[id][]string{}, running: map[string]bool{}, skipped: map[string][]string{}}
	began := time.Now()
	tick := time.Tick(progressEvery)
	for {
		select {
		case <-tick:
			doing := "compiling"
			if len(r.running) > 0 {
				doing = "running " + strings.Join(slices.Sorted(maps.Keys(r.running)), ", ")
			}
			fmt.Fprintf(out, "      %v: %d passed; %s\n", time.Since(began).Round(time.Second), r.passed, doing)
		case line, ok := <-lines:
			if !ok {
				r.summary()
				return
			}
			r.add(line)
		}
	}
}

func (r *report) add(line []byte) {
	var e event
	if json.Unmarshal(line, &e) != nil {
		fmt.Fprintf(r.w, "%s", line)
		return
	}
	of := id{e.Package, e.Test}
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.w, e.Output)
	case "output":
		r.output[of] = append(r.output[of], e.Output)
	case "run", "cont":
		if !strings.Contains(e.Test, "/") {
			r.running[of.String()] = true
		}
	case "pause":
		delete(r.running, of.String())
	case "pass":
		if e.Test == "" {
			fmt.Fprintf(r.w, "ok    %s  %.1fs\n", e.Package, e.Elapsed)
		} else {
			r.passed++
		}
		r.finish(of)
	case "skip":
		if reason := skipReason(r.finish(of)); e.Test != "" {
			r.skipped[reason] = append(r.skipped[reason], of.String())
		}
	case "fail":
		for open := range r.output {
			// When a package fails, also print the output of its unfinished tests, because a panic or a timeout leaves
			// its stack there.
			if e.Test == "" && open.pkg == e.Package && open != of {
				fmt.Fprint(r.w, r.finish(open))
			}
		}
		fmt.Fprint(r.w, r.finish(of))
		r.failed = append(r.failed, of.String())
	}
}

// finish stops tracking a test and returns its output.
func (r *report) finish(of id) string {
	text := strings.Join(r.output[of], "")
	delete(r.output, of)
	delete(r.running, of.String())
	return text
}

var logLine = regexp.MustCompile(`(?m)^\s+\S+\.go:\d+: (.*)`)

// skipReason returns the last message that a skipped test logged.
func skipReason(output string) string {
	all := logLine.FindAllStringSubmatch(output, -1)
	if len(all) == 0 {
		return "no reason given"
	}
	return all[len(all)-1][1]
}

func (r *report) summary() {
	if len(r.skipped) > 0 {
		fmt.Fprintln(r.w, "\nSkipped:")
	}
	for _, reason := range slices.Sorted(maps.Keys(r.skipped)) {
		fmt.Fprintf(r.w, "  %s\n      %s\n", reason, strings.Join(r.skipped[reason], "\n      "))
	}
	fmt.Fprintf(r.w, "\n%d passed, %d failed\n", r.passed, len(r.failed))
	if len(r.failed) > 0 {
		fmt.Fprintf(r.w, "FAILED: %s\n", strings.Join(r.failed, " "))
	}
}
