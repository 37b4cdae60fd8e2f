package commands

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// findRestarted finds the servers that the user restarted manually, as showDev suggests. They use one of
// dev's configurations but are not its children.
func findRestarted(configs []*config.Config) []*os.Process {
	var found []*os.Process
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // the process has exited
		}
		args := bytes.Split(text, []byte{0})
		if len(args) < 2 || string(args[1]) != "serve" {
			continue
		}
		dir, err := os.Readlink(filepath.Join(filepath.Dir(path), "cwd"))
		if err != nil || !servesOneOf(dir, args, configs) {
			continue // not a server of this `blockrepl dev`
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err != nil {
			continue
		}
		if p, err := os.FindProcess(pid); err == nil {
			found = append(found, p)
		}
	}
	return found
}

// servesOneOf reports whether a process's arguments name one of the configuration files. dir is the process's working
// directory, for relative paths.
func servesOneOf(dir string, args [][]byte, configs []*config.Config) bool {
	return slices.ContainsFunc(configs, func(cfg *config.Config) bool {
		return slices.ContainsFunc(args, func(arg []byte) bool {
			path := strings.TrimPrefix(strings.TrimPrefix(string(arg), "--config="), "-c=")
			return path == cfg.Path || filepath.Join(dir, path) == cfg.Path
		})
	})
}

// stopRestarted stops manually restarted servers and waits for them, because dev may delete their data.
func stopRestarted(w io.Writer, configs []*config.Config) {
	for deadline, asked := time.Now().Add(devStopWait), false; ; time.Sleep(devPoll) {
		left := findRestarted(configs)
		if len(left) == 0 {
			return
		}
		late := time.Now().After(deadline)
		for _, p := range left {
			switch { // Kill and Signal fail only if the server has exited already
			case late:
				fmt.Fprintf(w, "the server with pid %d, started again by hand, did not stop within %s and was killed\n", p.Pid, devStopWait)
				_ = p.Kill()
			case !asked:
				_ = p.Signal(syscall.SIGINT)
			}
		}
		if late {
			return
		}
		asked = true
	}
}
