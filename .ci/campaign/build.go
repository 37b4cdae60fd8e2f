package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// build is a way to compile a package's tests.
type build int

const (
	plain            build = iota
	replaying              // on the runtime of blockrepl/sim/replay, on which a seed replays exactly
	racing                 // with the race detector
	racingInRealTime       // the same, but tests in virtual time skip themselves
	builds
)

func (b build) String() string { return [...]string{"plain", "replay", "race", "race-real-time"}[b] }

// binaries compiles the step's test binary and the program, as far as the step needs them, and returns their paths.
func (r *runner) binaries(ctx context.Context, s step) (paths []string, err error) {
	if s.pkg == "" {
		return nil, nil
	}
	target := r.testBinary(s)
	args := []string{"test", "-C", s.pkg, "-vet=off"}
	switch s.build {
	case replaying:
		args = []string{"run", "./blockrepl/sim/replay"}
	case racing:
		args = append(args, "-race")
	case racingInRealTime:
		overlay, err := r.realTimeOverlay()
		if err != nil {
			return nil, err
		}
		args = append(args, "-race", "-overlay", overlay)
	}
	if err := r.compile(ctx, s.build, target, append(args, "-c", "-ldflags=-s -w", "-o", target)); err != nil || !s.program {
		return []string{target}, err
	}
	// The program names no commit, or each commit would discard the results.
	args = []string{"build", "-buildvcs=false", "-ldflags=-s -w", "-o", r.program(), "./cmd/blockrepl"}
	return []string{target, r.program()}, r.compile(ctx, plain, r.program(), args)
}

func (r *runner) testBinary(s step) string {
	return filepath.Join(r.root, workDir, "binaries", s.build.String(), s.pkg+".test")
}

func (r *runner) program() string { return filepath.Join(r.root, workDir, "binaries", "blockrepl") }

// compile runs the go command, unless it has already made the target in this run.
func (r *runner) compile(ctx context.Context, b build, target string, args []string) error {
	r.compiling[b].Lock()
	defer r.compiling[b].Unlock()
	if _, done := r.compiled.Load(target); done {
		return nil
	}
	cmd := r.command(ctx, append([]string{"go"}, args...))
	if b == racing || b == racingInRealTime {
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1")
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	r.compiled.Store(target, true)
	return nil
}

// writeRealTimeOverlay writes an overlay for the go command, with which synctest.Test skips its test. That selects the tests
// in real time without a list of them, which would go stale.
func (r *runner) writeRealTimeOverlay() (string, error) {
	goRoot, err := output(r.root, "go", "env", "GOROOT")
	if err != nil {
		return "", err
	}
	original := filepath.Join(goRoot, "src/testing/synctest/synctest.go")
	text, err := os.ReadFile(original)
	if err != nil {
		return "", err
	}
	const head = "\nfunc Test(t *testing.T, f func(*testing.T)) {"
	if !bytes.Contains(text, []byte(head)) {
		return "", fmt.Errorf("%s lacks the line %q", original, head)
	}
	text = bytes.Replace(text, []byte(head), []byte(head+`t.Skip("runs in virtual time")`), 1)
	edited, overlay := filepath.Join(r.dir, "synctest.txt"), filepath.Join(r.dir, "overlay.json")
	list, err := json.Marshal(map[string]any{"Replace": map[string]string{original: edited}})
	return overlay, errors.Join(err, os.WriteFile(edited, text, 0o644), os.WriteFile(overlay, list, 0o644))
}
