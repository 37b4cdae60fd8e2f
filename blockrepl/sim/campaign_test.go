package sim

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	schedules    = flag.Int("schedules", 0, "how many schedules to play; 0: as many as -length allows")
	lengthFlag   = flag.Duration("length", freshSeconds*time.Second, "how long to play schedules")
	fromFlag     = flag.Uint64("from", 0, "the first seed; 0: a fixed one")
	freshFlag    = flag.Bool("fresh", false, "draw the first seed from the clock")
	shortenFlag  = flag.Bool("shorten", true, "look which faults a failing seed needs")
	failuresFlag = flag.String("failures", "", "append what fails to this file (an absolute path) at once, and continue with the next schedule")
)

const (
	// failuresMax ends a campaign with -failures that fails this often.
	failuresMax = 20
	// restlessEvery: one schedule in this many is restless, chosen by its seed.
	restlessEvery = 5
	// One seed in absentEvery creates the volume without some members. Those up to absentFrom keep the schedules
	// that the mutants name.
	absentEvery = 7
	// One of those in quiescingEvery lets the volume rest. Such a schedule is several times as long.
	quiescingEvery = 11
	detoursEvery   = 3 // one of those in so many has detours
	absentFrom     = 1 << 40
	// progressEvery is how often a campaign with -failures reports progress.
	progressEvery = 5 * time.Minute
)

// TestSchedules plays seeds and prints any that fails, with its minimized form. With -failures it first
// saves the seed, and then continues.
func TestSchedules(t *testing.T) {
	c := &campaign{t: t, began: time.Now(), coverage: &Coverage{}, first: *fromFlag}
	switch {
	case *freshFlag:
		c.first = uint64(c.began.UnixNano())
	case c.first == 0:
		c.first = absentFrom
	}
	if testing.Short() {
		*lengthFlag = min(*lengthFlag, 3*time.Second)
	}
	t.Logf("first seed %d", c.first)
	c.note("# campaign from seed %d", c.first)
	advised := c.began
	for ; *schedules > 0 && c.played < *schedules || *schedules == 0 && time.Since(c.began) < *lengthFlag; c.played++ {
		opt := options()
		opt.Restless = opt.Restless || (c.first+uint64(c.played))%restlessEvery == 0
		opt.Coverage = c.coverage
		opt.Absent = opt.Absent || hasAbsent(c.first+uint64(c.played))
		opt.Quiescing = opt.Quiescing || isQuiescing(c.first+uint64(c.played))
		opt.Detours = opt.Detours || hasDetours(c.first+uint64(c.played))
		s := New(c.first+uint64(c.played), opt)
		f := s.Run()
		if f == nil && s.Seed%judgeEvery == 0 {
			f = c.judge(s)
		}
		c.events += s.events
		c.committed += int(s.truth.last())
		if f != nil {
			c.fail(f, opt)
			if *failuresFlag == "" || c.failed >= failuresMax {
				c.played++
				break
			}
		}
		if time.Since(advised) > progressEvery {
			advised = time.Now()
			c.note("# so far %v", c)
		}
	}
	c.note("# ends: %v", c)
	t.Logf("%v\n%v", c, c.coverage)
}

func hasAbsent(seed uint64) bool   { return seed > absentFrom && seed%absentEvery == 0 }
func hasDetours(seed uint64) bool  { return seed > absentFrom && seed%detoursEvery == 0 }
func isQuiescing(seed uint64) bool { return seed > absentFrom && seed%quiescingEvery == 0 }

// campaign holds the totals of TestSchedules.
type campaign struct {
	t        *testing.T
	began    time.Time
	first    uint64
	coverage *Coverage
	played   int
	failed   int

	judged            int // by porcupine, too
	undecided         int // of those, within its bound
	events, committed int
}

func (c *campaign) String() string {
	return fmt.Sprintf("%d schedules from seed %d, %d failed, %d events, %.0f events/s, %d records committed, %d judged as registers, %d of them undecided",
		c.played, c.first, c.failed, c.events, float64(c.events)/time.Since(c.began).Seconds(), c.committed, c.judged, c.undecided)
}

// judge runs porcupine on a schedule that broke no rule.
func (c *campaign) judge(s *Sim) *Failure {
	ops, decided := s.judge()
	if ops > 0 {
		c.judged++
	}
	if !decided {
		c.undecided++
	}
	return s.failure
}

// fail records a failing seed before it analyzes it.
func (c *campaign) fail(f *Failure, opt Options) {
	c.failed++
	c.note("FAIL %v", f)
	text := report(f, opt)
	c.t.Error(text)
	c.note("%s\n", strings.TrimPrefix(text, f.Error()+"\n"))
}

// note appends to the file of -failures. Several campaigns may share one.
func (c *campaign) note(format string, args ...any) {
	if *failuresFlag == "" {
		return
	}
	f, err := os.OpenFile(*failuresFlag, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		c.t.Fatalf("note a failing schedule: %v", err)
	}
	_, err = fmt.Fprintf(f, format+"\n", args...)
	if err2 := f.Close(); err == nil {
		err = err2
	}
	if err != nil {
		c.t.Fatalf("note a failing schedule: %v", err)
	}
}

// report describes a failure: the broken rule, the last events, the replay command and the minimized
// schedule.
func report(f *Failure, opt Options) string {
	replay := func(opt Options) string {
		line := fmt.Sprintf("go test ./blockrepl/sim -run TestSeed -v -seed %d", f.Seed)
		if opt.Length > 0 {
			line += fmt.Sprintf(" -faults-for %v", opt.Length)
		}
		if opt.Restless {
			line += " -restless"
		}
		if opt.Quiescing {
			line += " -restful"
		}
		if opt.Detours {
			line += " -detours"
		}
		if opt.Absent {
			line += " -absent"
		}
		if opt.Prompt {
			line += " -prompt"
		}
		if opt.KeepCache {
			line += " -keep-cache"
		}
		if len(opt.Off) > 0 {
			line += " -off " + strings.Join(opt.Off, ",")
		}
		return line
	}
	out := f.Error() + "\nreplay: " + replay(opt)
	if !*shortenFlag {
		return out
	}
	short, g := shorten(f, opt)
	if g == nil {
		return out + "\nnothing of it can be left out"
	}
	return out + "\nshortened: " + replay(short) + "\n" + g.Error()
}

// shorten minimizes the faults and duration that break the same rule. The Failure is nil if nothing can be
// removed.
func shorten(f *Failure, opt Options) (Options, *Failure) {
	var found *Failure
	try := func(o Options) bool {
		g := New(f.Seed, o).Run()
		if g == nil || g.Rule != f.Rule {
			return false
		}
		opt, found = o, g
		return true
	}
	opt.Coverage = nil
	for kind := range faults {
		o := opt
		o.Off = append(slices.Clone(opt.Off), kind.String())
		try(o)
	}
	for l := 200 * time.Millisecond; l < 4*time.Second; l += 200 * time.Millisecond {
		o := opt
		o.Length = l
		if try(o) {
			break
		}
	}
	return opt, found
}
