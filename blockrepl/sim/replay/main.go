// Replay runs the tests of package bubble on a Go runtime that makes the same choices in each run, so that a seed
// replays exactly. Its arguments are those of `go test`:
//
//	go run ./blockrepl/sim/replay -run TestFleet/writers -seed 7 -whole
//
// An -overlay, such as that of the mutants, must come first.
//
// It edits copies of some files of the installed Go, and passes them to the compiler as an overlay. The installation
// and the product stay as they are. The first run compiles all dependencies again, which takes two minutes.
//
// # What varies, and what pins it
//
//	the order of goroutines    one goroutine of a bubble runs at a time, until it blocks or ends. Preemption,
//	                           system calls and the garbage collector do not end its turn
//	select, timers that fire   each goroutine has a generator, split from that of its parent. A server
//	together, math/rand and    gets a new one at each start, so a fault that is left out of a schedule
//	crypto/rand                changes no choice on the servers that it did not touch
//	the order of a map         it follows from the seed and the map's history. Only a struct or an array
//	                           with a pointer in it must not be a key
//	what a sync.Pool holds     a bubble begins with empty pools, and the garbage collector leaves them alone
//	a starving mutex           it never starves, since that depends on real time
//
// The edits need one processor (GOMAXPROCS=1), no race detector, and no call of runtime.GC in a bubble. A seed
// replays on the same commit, version of Go and architecture.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// bubble is the directory of the tests, below the module's root.
const bubble = "blockrepl/sim/bubble"

func main() {
	err := run(os.Args[1:])
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		os.Exit(exit.ExitCode())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "replay:", err)
		os.Exit(2)
	}
}

func run(args []string) error {
	at, err := locate()
	if err != nil {
		return err
	}
	files, err := edited(at)
	if err != nil {
		return err
	}
	if len(args) > 1 && args[0] == "-overlay" { // Merge the caller's overlay with ours, because go takes only one -overlay flag.
		if err := include(files, args[1]); err != nil {
			return err
		}
		args = args[2:]
	}
	dir, err := os.MkdirTemp("", "replay")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	overlay, err := writeOverlay(dir, files)
	if err != nil {
		return err
	}
	cmd := exec.Command("go", append([]string{"test", "-vet=off", "-overlay", overlay, filepath.Join(at.module, bubble)}, args...)...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return cmd.Run()
}

// places holds the version and source directory of the installed Go, and the root directory of this module.
type places struct {
	version string
	std     string // the sources of the standard library
	module  string
}

func locate() (places, error) {
	out, err := exec.Command("go", "env", "GOVERSION", "GOROOT", "GOMOD", "GOMODCACHE").Output()
	if err != nil {
		return places{}, fmt.Errorf("go env: %v", err)
	}
	values := strings.Split(strings.TrimSpace(string(out)), "\n")
	if len(values) != 4 {
		return places{}, fmt.Errorf("go env printed %q, not four values", out)
	}
	version := values[0]
	root := values[1]
	mod := values[2]
	cache := values[3]
	if strings.HasPrefix(root, cache+string(filepath.Separator)) {
		return places{}, fmt.Errorf("%s lies in the module cache, where Go allows no overlay: copy %s elsewhere, and put its bin first in PATH", version, root)
	}
	return places{version: version, std: filepath.Join(root, "src"), module: filepath.Dir(mod)}, nil
}
