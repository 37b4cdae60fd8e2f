package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// limitMemory makes a server start in a control group of its own. The limit covers the page cache too, so the
// server's images do not fit in memory although the machine has plenty.
func (b *bench) limitMemory(s *server, limitBytes int64) {
	parent, limitFile := memoryGroups()
	group, err := os.MkdirTemp(parent, "blockrepl-bench-")
	if err != nil {
		failf("create a control group for server %s: %w; this part needs root, and a writable /sys/fs/cgroup", s.id, err)
	}
	b.atEnd.add(func() { cleanup("rmdir", group) })
	if err := os.WriteFile(filepath.Join(group, limitFile), fmt.Append(nil, limitBytes), 0o644); err != nil {
		failf("limit the memory of server %s: %w; this part needs the kernel's memory controller", s.id, err)
	}
	s.wrapper = []string{"sh", "-c", `echo $$ > "$0/cgroup.procs" && exec "$@"`, group}
}

// memoryGroups returns the directory in which a group with a memory limit can be made, and the name of the file that
// sets the limit.
func memoryGroups() (parent, limitFile string) {
	for line := range strings.Lines(readFile("/proc/self/cgroup")) {
		if _, own, ok := strings.Cut(strings.TrimSpace(line), ":memory:"); ok {
			return "/sys/fs/cgroup/memory" + own, "memory.limit_in_bytes"
		}
	}
	// With cgroup version 2, use the root group, because any other group that has processes, such as our own, cannot
	// give its children limits.
	return "/sys/fs/cgroup", "memory.max"
}
