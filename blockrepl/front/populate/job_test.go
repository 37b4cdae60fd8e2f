package populate

import (
	"math"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volumes store this text, so it must stay readable.
func TestStoredJobOfVersion1IsRead(t *testing.T) {
	const stored = `blockrepl init 1 clone 01020000-0000-0000-0000-000000000000 12 "2026-01-31 15:04" by a 00000000000000ff after 7 done true`
	want := Job{Kind: writers.JobClone, Source: record.VolumeID{1, 2}, Seq: 12, At: "2026-01-31 15:04", Server: record.MustServerID("a"), ID: "00000000000000ff", After: 7, Done: true}
	if got, ok := writers.ParseJob(stored); !ok || Job(got) != want || want.identity() != stored {
		t.Errorf("read %+v, %v; wrote %s", got, ok, want.identity())
	}
	if table := (WriterGenerations{strings.Replace(stored, " 1 ", " 2 ", 1): 1}); table.Owner() != nil || table.Client() == "" {
		t.Error("a job of an unknown version does not protect the volume as a client does")
	}
}

func TestLongestJobFitsInAnIdentity(t *testing.T) {
	j := Job{Kind: writers.JobRestore, Seq: math.MaxUint64, At: strings.Repeat("x", atMax), Server: record.MustServerID("12345678"), ID: "00000000000000ff"}
	fresh := len(j.identity())
	if j.After = math.MaxUint64; fresh > jobBytesMax || writers.Identity(j.identity()) != j.identity() {
		t.Errorf("a job has %d to %d bytes", fresh, len(j.identity()))
	}
}

func TestFirstOfTwoRacingJobsOwnsTheVolume(t *testing.T) {
	entry := func(id string, after record.Seq) string {
		return (&Job{Kind: writers.JobClone, Server: record.MustServerID("a"), ID: id, After: after}).identity()
	}
	table := WriterGenerations{entry("winner", 0): 3, entry("loser", 0): 4, volume.InitIdentity: 5}
	if got := table.Owner(); got.ID != "winner" || got.Gen != 3 || table.Client() != "" {
		t.Errorf("owner %+v, client %q", got, table.Client())
	}
	if table[entry("next", 3)] = 9; table.Owner().ID != "next" {
		t.Errorf("owner %+v, want its successor", table.Owner())
	}
}

func TestJobSuccessionRules(t *testing.T) {
	job := func(kind string, source byte, seq uint64, at string) Job {
		return Job{Kind: kind, Source: record.VolumeID{source}, Seq: seq, At: at}
	}
	clone, restore := job(writers.JobClone, 1, 5, "-15m"), job(writers.JobRestore, 1, 5, "")
	for name, c := range map[string]struct {
		earlier, next    Job
		unfinished, done bool
	}{
		"same clone":              {clone, clone, true, true},
		"same number":             {clone, job(writers.JobClone, 1, 5, "monday"), true, true},
		"same words, later":       {clone, job(writers.JobClone, 1, 6, "-15m"), true, false},
		"other snapshot":          {clone, job(writers.JobClone, 1, 6, "friday"), false, false},
		"namesake of the source":  {clone, job(writers.JobClone, 2, 5, "-15m"), false, false},
		"restore over a clone":    {clone, job(writers.JobRestore, 1, 5, "-15m"), false, false},
		"clone over a restore":    {restore, job(writers.JobClone, 1, 5, ""), false, false},
		"same restore, later":     {restore, job(writers.JobRestore, 1, 6, ""), true, true},
		"restore of another time": {restore, job(writers.JobRestore, 1, 4, "4"), true, true},
		"restore of another disk": {restore, job(writers.JobRestore, 2, 5, ""), true, true},
	} {
		for done, want := range map[bool]bool{false: c.unfinished, true: c.done} {
			if c.earlier.Done = done; c.next.mayFollow(&c.earlier) != want {
				t.Errorf("%s, earlier job done %v: want %v", name, done, want)
			}
		}
	}
}
