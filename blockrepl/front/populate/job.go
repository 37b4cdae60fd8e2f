package populate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume's table of writers. Does: decides, without I/O, which clone or restore owns the volume,
// and whether another may follow it. Goes to: reserve.go.

// The kinds of jobs.
const (
	kindClone   = writers.JobClone
	kindRestore = writers.JobRestore
)

// Job is one run of a command that fills a volume. Package writers has its stored form.
type Job writers.Job

const (
	// atMax bounds Job.At, in bytes. It admits any snapshot's name.
	atMax = 64
	// jobBytesMax bounds a new job's stored form. With the digits of a generation it still fits in an identity.
	jobBytesMax = 230
)

func (j *Job) identity() string { return (*writers.Job)(j).Identity() }

// writerGenerations maps each identity that has attached to a volume to its newest generation.
type writerGenerations map[string]record.Seq

// owner returns the volume's newest job, or nil.
func (t writerGenerations) owner() *Job { return (*Job)(writers.Owner(t)) }

// fence returns the lowest generation that the table has not seen.
func (t writerGenerations) fence() (gen record.Seq) {
	for _, g := range t {
		gen = max(gen, g)
	}
	return gen + 1
}

// client returns a real client that has written to the volume, or "".
func (t writerGenerations) client() string {
	for _, identity := range slices.Sorted(maps.Keys(t)) {
		if _, isJob := writers.ParseJob(identity); !isJob && identity != volume.InitIdentity {
			return identity
		}
	}
	return ""
}

// checkUnused rejects a volume that a real client has written to.
func (t writerGenerations) checkUnused(volume string) error {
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
	return j.Seq == earlier.Seq || !earlier.Done && j.At == earlier.At
}
