package refill

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume's table of writers. Does: decides, without I/O, which clone or restore owns the volume,
// and whether another may follow it. Goes to: reserve.go.
//
// A job is stored as the identity of a client that attaches and writes nothing. The table of writers is part of
// the log, so the job survives crashes, failovers and resyncs.

// The kinds of jobs.
const (
	kindClone   = "clone"
	kindRestore = "restore"
)

// Job is one run of a command that fills a volume.
type Job struct {
	Kind   string          `json:"kind"`
	Source record.VolumeID `json:"source"` // the volume that is copied, live or archived
	Seq    uint64          `json:"seq"`    // the source's number
	At     string          `json:"at"`     // the moment as requested; "-15m" means another number in each run
	Server record.ServerID `json:"server"` // runs the command
	ID     string          `json:"id"`     // random

	done  bool       // the content is complete
	after record.Seq // the generation of the entry that this one replaces, or 0
	gen   record.Seq // the generation of its own entry; its writes carry it as their token
}

// jobFormat is the stored form of a Job. The 1 is its version.
const jobFormat = volume.InitIdentity + " 1 %s %s %d %q by %s %s after %d done %t"

const (
	// atMax bounds Job.At, in bytes. It admits any snapshot's name.
	atMax = 64
	// jobBytesMax bounds a new job's stored form. With the digits of a generation it still fits in an identity.
	jobBytesMax = 230
)

func (j *Job) identity() string {
	return fmt.Sprintf(jobFormat, j.Kind, j.Source, j.Seq, j.At, j.Server, j.ID, uint64(j.after), j.done)
}

// parseJob is the inverse of Job.identity.
func parseJob(identity string) (j Job, ok bool) {
	var source, by string
	_, err := fmt.Sscanf(identity, jobFormat, &j.Kind, &source, &j.Seq, &j.At, &by, &j.ID, &j.after, &j.done)
	if err == nil {
		j.Server, err = record.ParseServerID(by)
	}
	return j, err == nil && j.Source.UnmarshalText([]byte(source)) == nil
}

// writerTable maps each identity that has attached to a volume to its newest generation.
type writerTable map[string]record.Seq

// owner returns the volume's newest job, or nil. Of two entries that replace the same one, the first counts.
func (t writerTable) owner() (owner *Job) {
	byGen := func(a, b string) int { return cmp.Compare(t[a], t[b]) }
	for _, identity := range slices.SortedFunc(maps.Keys(t), byGen) {
		if j, ok := parseJob(identity); ok && (owner == nil || j.after == owner.gen) {
			j.gen, owner = t[identity], &j
		}
	}
	return owner
}

// fence returns the lowest generation that the table has not seen.
func (t writerTable) fence() (gen record.Seq) {
	for _, g := range t {
		gen = max(gen, g)
	}
	return gen + 1
}

// client returns a real client that has written to the volume, or "".
func (t writerTable) client() string {
	for _, identity := range slices.Sorted(maps.Keys(t)) {
		if _, isJob := parseJob(identity); !isJob && identity != volume.InitIdentity {
			return identity
		}
	}
	return ""
}

// checkUnused rejects a volume that a real client has written to.
func (t writerTable) checkUnused(volume string) error {
	if name := t.client(); name != "" {
		return fmt.Errorf("%w: client %q has written to volume %s", replica.ErrRefused, name, volume)
	}
	return nil
}

// mayFollow reports whether j may replace the content of an earlier job that has stopped.
func (j *Job) mayFollow(earlier *Job) bool {
	switch {
	case j.Kind != earlier.Kind:
		return false
	case j.Kind == kindRestore:
		return true // it begins by discarding everything, and operators try one moment after the other
	case j.Source != earlier.Source:
		return false
	}
	// A complete clone never changes: the earlier job may be cut off, and still about to rename it.
	return j.Seq == earlier.Seq || !earlier.done && j.At == earlier.At
}
