package hook

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// logged is a log that several goroutines may write and read.
type logged struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logged) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// script makes a program, and a Runner that runs it. DIR in its text is a directory of the test.
func script(t *testing.T, text string, o Options) (r *Runner, dir string, log *logged) {
	t.Helper()
	dir, log = t.TempDir(), new(logged)
	path := filepath.Join(dir, "hook")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+strings.ReplaceAll(text, "DIR", dir)), 0o700); err != nil {
		t.Fatal(err)
	}
	r = New(slog.New(slog.NewTextHandler(log, nil)))
	o.Command = append([]string{path}, o.Command...)
	r.Set(o)
	return r, dir, log
}

func end(r *Runner) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	r.Close(ctx)
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestProgramGetsEachEventInOrder(t *testing.T) {
	r, dir, log := script(t, `echo "$1 $#" >>DIR/args; cat >>DIR/events`, Options{Command: []string{"a b; $(reboot)"}, Events: []client.EventKind{client.EventMaster, client.EventExcluded}})
	for i := range 5 {
		r.Enqueue(client.StateChange{Kind: client.EventMaster, Text: fmt.Sprintf("%d \" $(x)\n", i)})
		r.Enqueue(client.StateChange{Kind: client.EventMaster, Heard: true, Text: "another server's"})
		r.Enqueue(client.StateChange{Kind: client.EventStarted, Text: "not wanted"})
	}
	end(r)
	dec := json.NewDecoder(strings.NewReader(read(t, dir+"/events")))
	for i := range 5 {
		var e client.StateChange
		if err := dec.Decode(&e); err != nil || e.Text != fmt.Sprintf("%d \" $(x)\n", i) {
			t.Fatalf("event %d: %+v, %v", i, e, err)
		}
	}
	if dec.More() {
		t.Error("there are more")
	}
	if got := read(t, dir+"/args"); got != strings.Repeat("a b; $(reboot) 1\n", 5) {
		t.Errorf("arguments: %s", got)
	}
	if log.String() != "" {
		t.Errorf("log: %s", log)
	}
}

func alive(t *testing.T, pidFile string) bool {
	t.Helper()
	pid, err := strconv.Atoi(strings.TrimSpace(read(t, pidFile)))
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); { // a killed process takes a moment to exit
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil || strings.Contains(string(stat), ") Z ") { // it may stay a zombie here
			return false
		}
	}
	return true
}

func TestProgramThatHangsIsKilledWithItsChildren(t *testing.T) {
	r, dir, log := script(t, "sleep 1000 & echo $! >DIR/child; echo 'cannot reach the mail server' >&2; wait", Options{Timeout: 500 * time.Millisecond})
	r.Enqueue(client.StateChange{Kind: client.EventMaster, Volume: "vol0"})
	end(r)
	if alive(t, dir+"/child") {
		t.Error("the child lives")
	}
	if n := strings.Count(log.String(), "\n"); n != 1 || !strings.Contains(log.String(), "killed after 500ms: cannot reach the mail server") {
		t.Errorf("log: %s", log)
	}
}

func TestNoBackgroundProcessSurvives(t *testing.T) {
	r, dir, log := script(t, "sleep 1000 & echo $! >DIR/child", Options{})
	began := time.Now()
	r.Enqueue(client.StateChange{})
	end(r)
	took := time.Since(began)
	if lives := alive(t, dir+"/child"); lives || log.String() != "" || took > DefaultTimeout {
		t.Errorf("it ended after %v, the child lives: %v, log: %s", took, lives, log)
	}
}

func TestSlowProgramBlocksNothing(t *testing.T) {
	r, dir, log := script(t, "echo >>DIR/runs; while [ ! -e DIR/go ]; do sleep 0.01; done", Options{Timeout: time.Minute})
	began := time.Now()
	for range 10 * queueMax {
		r.Enqueue(client.StateChange{Kind: client.EventSlow})
	}
	if took := time.Since(began); took > 5*time.Second {
		t.Errorf("telling took %v", took)
	}
	r.Set(Options{Command: []string{"/bin/true"}}) // a reload; the present run continues
	if err := os.WriteFile(dir+"/go", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	end(r)
	if n := strings.Count(log.String(), "\n"); n != 1 || !strings.Contains(log.String(), " slow\"") {
		t.Errorf("log: %s", log)
	}
}

func TestStopKillsRunningPrograms(t *testing.T) {
	r, dir, _ := script(t, "echo $$ >DIR/pid.new; mv DIR/pid.new DIR/pid; exec sleep 1000", Options{Timeout: time.Minute})
	r.Enqueue(client.StateChange{})
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); {
		if _, err := os.Stat(dir + "/pid"); err == nil {
			break
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	r.Close(ctx)
	<-r.done
	if alive(t, dir+"/pid") {
		t.Error("it lives")
	}
	r.Enqueue(client.StateChange{}) // runs nothing, and breaks nothing
	end(r)
}

func TestFailureIsOneLine(t *testing.T) {
	r, _, log := script(t, "echo first; echo 'no such recipient'; exit 3", Options{})
	for range 100 {
		r.Enqueue(client.StateChange{Kind: client.EventFailed})
	}
	end(r)
	if n := strings.Count(log.String(), "\n"); n < 1 || n > 12 || !strings.Contains(log.String(), `err="exit status 3: no such recipient"`) {
		t.Errorf("%d lines: %s", n, log)
	}
}

// Of 46 volumes each used to send a mail.
func TestProgramRunsOnceForAnEventOfManyVolumes(t *testing.T) {
	r, dir, log := script(t, `cat >>DIR/events`, Options{})
	for _, kind := range []client.EventKind{client.EventExcluded, client.EventInSync} {
		for i := range 3 * queueMax {
			r.Enqueue(client.StateChange{Kind: kind, Volume: fmt.Sprint("v", i), Text: "c", Args: map[string]string{"member": "c"}})
		}
	}
	end(r)
	dec := json.NewDecoder(strings.NewReader(read(t, dir+"/events")))
	volumes := map[client.EventKind]int{}
	runs := 0
	for ; dec.More(); runs++ {
		var e client.StateChange
		if err := dec.Decode(&e); err != nil {
			t.Fatal(err)
		}
		volumes[e.Kind] += len(e.Volumes)
	}
	if runs > 20 || volumes[client.EventExcluded] != 3*queueMax || volumes[client.EventInSync] != 3*queueMax || log.String() != "" {
		t.Errorf("%d runs tell of %v volumes; log: %s", runs, volumes, log)
	}
}

func TestRepeatsBackOff(t *testing.T) {
	h := delayed{events: wording.Gathering{Gap: delayMost}}
	now, reported := time.Now(), []int{}
	second := func() {
		if list := h.take(now); len(list) > 0 {
			reported = append(reported, len(list[0].Volumes))
		}
		now = now.Add(time.Second)
	}
	for i := range 60 { // a volume is in sync again every 20 seconds
		h.add(now, &client.StateChange{Time: now, Kind: client.EventInSync, Volume: fmt.Sprint("v", i)})
		for range 20 {
			second()
		}
	}
	if len(reported) > 25 || reported[0] != 1 || reported[len(reported)-1] < 3 {
		t.Errorf("60 volumes are reported as %v", reported)
	}
	for range 300 {
		second()
	}
	reported = nil
	h.add(now, &client.StateChange{Time: now, Kind: client.EventInSync, Volume: "v0"})
	second()
	second()
	if len(reported) != 1 {
		t.Error("after a pause an event waits for longer than a second")
	}
}
