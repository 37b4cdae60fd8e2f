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

// Comes from: a volume's client map. Does: decides, without I/O, which clone or restore owns the volume, and whether
// another may follow it. Goes to: reserve.go.

// Job is one run of a clone or restore command that fills a volume. It is stored as a client identity in the volume's
// client map; package writers defines that form.
type Job writers.Job

const (
	// atMax bounds Job.At, in bytes. Every snapshot name fits.
	atMax = 64
	// jobBytesMax bounds the stored form of a new job, in bytes. The job then still fits in a client identity after the
	// digits of a generation are added.
	jobBytesMax = 230
)

func (j *Job) identity() string { return (*writers.Job)(j).Identity() }

// WriterGenerations maps each client identity that has attached to a volume to its newest generation, the number of the
// record that registered the attachment.
type WriterGenerations map[string]record.Seq

// Owner returns the newest clone or restore job that has attached to the volume, or nil.
func (t WriterGenerations) Owner() *Job { return (*Job)(writers.Owner(t)) }

// fence returns the lowest generation above all those in t. Passed to AttachSelf, it makes the attachment fail if
// anybody has attached since t was read.
func (t WriterGenerations) fence() (gen record.Seq) {
	for _, g := range t {
		gen = max(gen, g)
	}
	return gen + 1
}

// Client returns the identity of a client that has written to the volume, or "". Clones, restores and inits do not
// count as clients.
func (t WriterGenerations) Client() string {
	for _, identity := range slices.Sorted(maps.Keys(t)) {
		if _, isJob := writers.ParseJob(identity); !isJob && identity != volume.InitIdentity && identity != writers.PassiveIdentity {
			return identity
		}
	}
	return ""
}

// CheckUnused rejects a volume that a real client has written to.
func (t WriterGenerations) CheckUnused(volume string) error {
	if name := t.Client(); name != "" {
		return fmt.Errorf("%w: client %q has written to volume %s", replica.ErrRefused, name, volume)
	}
	return nil
}

// mayFollow reports whether j may replace the content of an earlier job that has stopped.
func (j *Job) mayFollow(earlier *Job) bool {
	switch {
	case j.Kind != earlier.Kind:
		return false
	case j.Kind == writers.JobRestore:
		return true // a restore begins by discarding everything, and operators try one point in time after another
	case j.Source != earlier.Source:
		return false
	}
	// A complete clone must not be overwritten with another state, because the earlier job may only be cut off, and
	// still about to rename it.
	return j.Seq == earlier.Seq || !earlier.Done && j.At == earlier.At
}
