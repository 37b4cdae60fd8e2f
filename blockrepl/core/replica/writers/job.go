package writers

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A clone or restore job is stored as the identity of a client that attaches and writes nothing. The client map is part
// of the log, so the job survives crashes, failovers and resyncs. Only this file knows the stored form.

// InitIdentity is the client name under which a server itself writes a volume's initial content, for `volume init`, a
// clone or a restore.
const InitIdentity = "blockrepl init"

// IsPopulating reports whether an identity is InitIdentity or a stored job, of any version.
func IsPopulating(identity string) bool { return strings.HasPrefix(identity, InitIdentity) }

// The kinds of jobs.
const (
	JobClone   = "clone"
	JobRestore = "restore"
)

// Job is one run of a clone or restore command, which writes a volume's content.
type Job struct {
	Kind   string          `json:"kind"`
	Source record.VolumeID `json:"source"` // the volume that is copied, live or archived
	Seq    uint64          `json:"seq"`    // the source's record number whose state is copied
	At     string          `json:"at"`     // the point in time as requested; "-15m" means another record in each run
	Server record.ServerID `json:"server"` // the server that runs the command
	ID     string          `json:"id"`     // random

	Done  bool       `json:"-"` // the content is complete
	After record.Seq `json:"-"` // the generation of the job that this job replaces, or 0
	Gen   record.Seq `json:"-"` // the generation of the job's own entry; the job's writes carry it as their token
}

// jobFormat is the stored form of a Job. The 1 is its version.
const jobFormat = InitIdentity + " 1 %s %s %d %q by %s %s after %d done %t"

// Identity returns the stored form of j.
func (j *Job) Identity() string {
	return fmt.Sprintf(jobFormat, j.Kind, j.Source, j.Seq, j.At, j.Server, j.ID, uint64(j.After), j.Done)
}

// ParseJob is the inverse of Job.Identity.
func ParseJob(identity string) (j Job, ok bool) {
	var source, by string
	_, err := fmt.Sscanf(identity, jobFormat, &j.Kind, &source, &j.Seq, &j.At, &by, &j.ID, &j.After, &j.Done)
	if err == nil {
		j.Server, err = record.ParseServerID(by)
	}
	return j, err == nil && j.Source.UnmarshalText([]byte(source)) == nil
}

// Owner returns a volume's newest job, or nil, given the generation of each identity in the client map. If two jobs
// replace the same job, the earlier of the two wins.
func Owner(gens map[string]record.Seq) (owner *Job) {
	byGen := func(a, b string) int { return cmp.Compare(gens[a], gens[b]) }
	for _, identity := range slices.SortedFunc(maps.Keys(gens), byGen) {
		if j, ok := ParseJob(identity); ok && (owner == nil || j.After == owner.Gen) {
			j.Gen = gens[identity]
			owner = &j
		}
	}
	return owner
}
