package status

import (
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: the kernel's pressure stall information for this process's control group. Does: reads the share of the
// last minute in which none of the group's threads got the processor that they waited for. Goes to: a finding.
//
// The figure "some", and the pressure of the whole host, are also high while the server gets all the time that it needs.

// stalledPercentMax is the share of time without a processor from which a server is reported.
const stalledPercentMax = 25

// shortOfCPU returns a finding if the kernel withholds much processor time from this server. root may be nil.
func shortOfCPU(root fs.FS, server string) finding.List {
	if root == nil {
		return nil
	}
	group := lineAfter(root, "proc/self/cgroup", "0::")
	var last10s, last60s float64
	_, err := fmt.Sscanf(lineAfter(root, path.Join("sys/fs/cgroup", group, "cpu.pressure"), "full "), "avg10=%f avg60=%f", &last10s, &last60s)
	if err != nil || last60s < stalledPercentMax {
		return nil
	}
	return finding.List{finding.New(finding.ShortOfCPU, fmt.Sprintf("it lacks CPU: it waited for a processor during %.0f%% of the last minute", last60s),
		finding.Manual("on "+server+": raise the CPU limit or weight of the server, or move other load off its host"))}
}

// lineAfter returns the rest of a file's line that has the prefix, or "".
func lineAfter(root fs.FS, name, prefix string) string {
	text, _ := fs.ReadFile(root, name) // a kernel need not have the file
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			return strings.TrimSpace(rest)
		}
	}
	return ""
}
