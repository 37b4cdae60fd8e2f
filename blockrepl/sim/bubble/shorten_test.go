package bubble

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	shortenMax = 2 * time.Minute // of real time
	childMax   = 40 * time.Second
)

// shortFlags returns the flags that leave faults out of a schedule.
func shortFlags(off string, faultsFor time.Duration) string {
	line := ""
	if faultsFor > 0 {
		line += fmt.Sprintf(" -faults-for %v", faultsFor)
	}
	if off != "" {
		line += fmt.Sprintf(" -off '%s'", off)
	}
	return line
}

// shorten looks which faults a failing seed needs to fail in the same way, and for how long.
func shorten(seed uint64, met cover) string {
	ctx, cancel := context.WithTimeout(context.Background(), shortenMax)
	defer cancel()
	var off []string
	if *offFlag != "" {
		off = strings.Split(*offFlag, ",")
	}
	want := scheduleComplaint(ctx, seed, off, *faultsFor)
	if want == "" {
		return fmt.Sprintf("seed %d does not fail again when it is repeated", seed)
	}
	left := false
	for _, name := range slices.Sorted(maps.Keys(met)) {
		if more := append(slices.Clone(off), name); !slices.Contains(off, name) && scheduleComplaint(ctx, seed, more, *faultsFor) == want {
			off, left = more, true
		}
	}
	ends := *faultsFor
	for d := time.Second; d <= 16*time.Second; d *= 2 {
		if (ends == 0 || d < ends) && scheduleComplaint(ctx, seed, off, d) == want {
			ends, left = d, true
			break
		}
	}
	if !left {
		return "nothing of it can be left out"
	}
	return "shortened: " + replayCommand("TestSchedules", seed) + shortFlags(strings.Join(off, ","), ends)
}

// scheduleComplaint is complaintOf for a seed with some faults switched off.
func scheduleComplaint(ctx context.Context, seed uint64, off []string, faultsFor time.Duration) string {
	ctx, cancel := context.WithTimeout(ctx, childMax)
	defer cancel()
	return complaintOf(ctx, "-test.run=^TestSchedules$", fmt.Sprint("-seed=", seed), "-off="+strings.Join(off, ","), fmt.Sprint("-faults-for=", faultsFor))
}

var (
	// failure matches the first complaint of an oracle, and particulars the parts of it that vary with the run.
	failure     = regexp.MustCompile(`seed \d+:\n\s*(.*)|(panic: .*)`)
	particulars = regexp.MustCompile(`\S*\d\S*|\b[a-j]\b`)
)

// complaintOf runs a test in a process of its own, since it may panic, and returns the gist of its failure, or "".
func complaintOf(ctx context.Context, args ...string) string {
	out, _ := exec.CommandContext(ctx, os.Args[0], append(args, "-shorten=false")...).CombinedOutput() // the output tells
	found := failure.FindSubmatch(out)
	if found == nil {
		return ""
	}
	words := strings.Fields(particulars.ReplaceAllString(string(found[1])+string(found[2]), ""))
	return strings.Join(words[:min(len(words), 5)], " ")
}
