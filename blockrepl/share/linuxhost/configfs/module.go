package configfs

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

const (
	// modprobeTimeMax is how long the loading of one module may take.
	modprobeTimeMax = 2 * time.Minute
	// modprobeInterval is how long the outcome of modprobe is remembered, so that the checks of many shares start few programs.
	modprobeInterval = 10 * time.Second
)

// kernelModules are the modules of the running kernel, which all shares of the process have in common.
var kernelModules = modules{sysDir: "/sys/module", modprobe: modprobe}

// LoadModules loads those of the kernel's modules that are neither loaded nor built in. An error names the first module
// that is missing. LoadModules is cheap enough to be called every second, also when it fails.
func LoadModules(names ...string) error {
	for _, name := range names {
		if err := kernelModules.load(name); err != nil {
			return err
		}
	}
	return nil
}

type modules struct {
	sysDir   string
	modprobe func(name string) error

	attempts sync.Map // the last *attempt, by the module's name
}

type attempt struct {
	mu    sync.Mutex // held while modprobe runs, so that callers share its outcome
	ended time.Time
	err   error
}

func (m *modules) load(name string) error {
	// A module that is built in has no initstate, so only modprobe can tell that the kernel has it.
	state, _ := Read(filepath.Join(m.sysDir, strings.ReplaceAll(name, "-", "_"), "initstate"))
	if state == "live" {
		return nil
	}
	entry, _ := m.attempts.LoadOrStore(name, new(attempt))
	last := entry.(*attempt)
	last.mu.Lock()
	defer last.mu.Unlock()
	if time.Since(last.ended) < modprobeInterval {
		return last.err
	}
	err := m.modprobe(name)
	if err != nil && !m.isListed(name) {
		err = fmt.Errorf("the kernel module %s is missing: %w", name, err)
	} else {
		err = nil
	}
	last.ended = time.Now()
	last.err = err
	return err
}

// isListed finds most modules that are built in, even where there is no modprobe, as in a container.
func (m *modules) isListed(name string) bool {
	_, err := os.Stat(filepath.Join(m.sysDir, strings.ReplaceAll(name, "-", "_")))
	return err == nil
}

func modprobe(name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), modprobeTimeMax)
	defer cancel()
	output, err := exec.CommandContext(ctx, "modprobe", "--", name).CombinedOutput()
	if err != nil && len(output) > 0 {
		return fmt.Errorf("%s (%w)", strings.Join(strings.Fields(string(output)), " "), err)
	}
	return err
}
