package mutants

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"testing"
	"time"
)

var (
	playFlag = flag.Bool("play", false, "break the rules one by one")
	keepFlag = flag.String("keep", "", "write the broken files to this directory, for go test -overlay DIR/overlay.json with BLOCKREPL_MUTANT=RULE, and play nothing")
)

// TestMutationsFitTheCode finds the mutation that an edit of the product has outdated.
func TestMutationsFitTheCode(t *testing.T) {
	if err := mutateAll(t).compile(); err != nil {
		t.Errorf("a rule is broken by code that does not compile:\n%v", err)
	}
}

// mutateAll applies the edits of all rules.
func mutateAll(t *testing.T) sources {
	t.Helper()
	all := sources{}
	rules := map[string]bool{}
	for _, r := range areas {
		for _, m := range r.rules {
			if rules[m.rule] {
				t.Errorf("two mutations are named %q", m.rule)
			}
			rules[m.rule] = true
			if err := all.mutate(&r, &m); err != nil {
				t.Errorf("mutation %q: %v", m.rule, err)
			}
			if m.found.test != "" {
				if _, _, err := testOf(m.found.test); err != nil {
					t.Errorf("mutation %q: %v", m.rule, err)
				}
			}
		}
	}
	if t.Failed() {
		t.FailNow()
	}
	return all
}

// TestMutants proves that each broken rule is detected. Each runs in its own process, because it may panic or
// hang.
func TestMutants(t *testing.T) {
	if !*playFlag && *keepFlag == "" {
		t.Skip("make mutants plays them")
	}
	dir := *keepFlag
	if dir == "" {
		dir = t.TempDir()
	} else if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	overlay, err := mutateAll(t).overlay(dir)
	if err != nil || *keepFlag != "" {
		t.Log(overlay, err)
		return
	}
	ctx := context.Background()
	if end, ok := t.Deadline(); ok { // otherwise child processes would outlive the test
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, end.Add(-10*time.Second))
		t.Cleanup(cancel)
	}
	ps := &programs{dir: dir, overlay: overlay, built: map[string]func() (string, error){}}
	for _, r := range areas {
		for _, m := range r.rules {
			t.Run(filepath.Base(r.path)+": "+m.rule, func(t *testing.T) {
				t.Parallel()
				began := time.Now()
				by, err := ps.find(ctx, &m)
				if err != nil {
					t.Fatal(err)
				}
				t.Logf("found after %v by %s", time.Since(began).Round(time.Millisecond), by)
			})
		}
	}
}
