package retained

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a timer, and commands. Does: keeps the accounts of the projects on this server. Goes to:
// shed.go, stop.go, backlog.go and the reports.

// every is the interval between two measurements, in a cluster that has projects.
const every = time.Second

// Keeper holds the projects to their bounds on one server. It stores nothing, and is safe for concurrent use.
type Keeper struct {
	host    *volume.Host
	dir     *dirsync.Directory
	lookups disks.Lookups // the calls that hang, by store or place

	mu       sync.Mutex          // guards the fields below; never held while blocking
	accounts map[string]*account // by project id. Invariant: each is the sum of its parts in living and removed
	living   map[*volume.Volume]livingPart
	removed  []removedPart       // oldest first; replaced as a whole
	stopped  map[string][]string // the names of the volumes that this server stops, by project id
}

// livingPart is what a running volume adds to an account.
type livingPart struct {
	project string
	snapshot.Use
	stale bool // the store did not answer, so these are earlier figures
}

// New returns the Keeper of a server whose volumes are not open yet.
func New(host *volume.Host, dir *dirsync.Directory) *Keeper {
	k := &Keeper{host: host, dir: dir}
	useRoute.Serve(host.Relay, func(context.Context, relay.None) (Uses, error) { return k.Uses(), nil })
	stopRoute.Serve(host.Relay, k.serveStop)
	backlogRoute.Serve(host.Relay, k.serveBacklogs)
	return k
}

// Start adds the jobs. They are two, so that a deletion which hangs lets no stopped volume write again.
func (k *Keeper) Start(removals Removals) {
	k.measure() // before the first command asks
	k.repeat("measure retained data", func(ctx context.Context) error {
		k.measure()
		k.stopExcess(ctx)
		k.limitBacklogs(ctx)
		return nil
	})
	k.repeat("delete retained data", (&shedder{Keeper: k, removals: removals}).shedAll)
}

// repeat runs step for as long as the cluster has projects.
func (k *Keeper) repeat(name string, step func(context.Context) error) {
	var job *jobs.Job
	wake := func() {
		if len(k.dir.Metadata().Projects()) > 0 {
			job.WakeIn(every)
		}
	}
	job = k.host.Jobs.Add(jobs.Kind{Name: name, Routine: true}, func(ctx context.Context) error {
		defer wake()
		return step(ctx)
	})
	k.dir.Watch(wake)
	wake()
}

// measure makes the accounts anew, from the directory and the running volumes.
func (k *Keeper) measure() {
	t := k.dir.Metadata()
	accounts := map[string]*account{}
	for _, p := range t.Projects() {
		accounts[p.ID] = &account{ProjectRetained: t.BoundOf(p.ID).For(p), quotaBytes: p.Quota.SizeBytes}
	}
	living := map[*volume.Volume]livingPart{}
	for _, v := range k.host.All() {
		if p, found := t.ProjectOfVolume(v.ID()); found && v.SnapshotStore != nil {
			living[v] = k.measurePart(v, p.ID, v.Store().ID, v.SnapshotStore.Use)
			accounts[p.ID].HistoryBytes += living[v].History
			accounts[p.ID].SnapshotBytes += living[v].Named
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.accounts, k.living = accounts, living
	k.countRemovedLocked()
}

// measurePart calls use, which may read the journal. While the store hangs, it repeats the last figures of v.
func (k *Keeper) measurePart(v *volume.Volume, project, store string, use func() snapshot.Use) livingPart {
	now, err := disks.Look(&k.lookups, store, disks.Briefly, func() (snapshot.Use, error) { return use(), nil })
	if err != nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		now = k.living[v].Use
	}
	return livingPart{project: project, Use: now, stale: err != nil}
}

func (k *Keeper) countRemovedLocked() {
	for _, a := range k.accounts {
		a.RemovedBytes = 0
	}
	for _, r := range k.removed {
		if a := k.accounts[r.project]; a != nil {
			a.RemovedBytes += r.bytes
		}
	}
}

// accountOf returns a copy of a project's account, which is zero for an unknown id.
func (k *Keeper) accountOf(project string) account {
	k.mu.Lock()
	defer k.mu.Unlock()
	if a := k.accounts[project]; a != nil {
		return *a
	}
	return account{}
}

// CheckGrowth refuses a new snapshot or volume of a project whose snapshots exceed its bound on this server.
func (k *Keeper) CheckGrowth(p directory.Project) error {
	if k.accountOf(p.ID).IsExceeded() {
		k.measure() // the previous command may have made room
	}
	a := k.accountOf(p.ID)
	if !a.IsExceeded() {
		return nil
	}
	return fault.Because(client.CauseOverQuota, finding.Errorf("%w: the snapshots of project %s take %s on server %s, and its bound is %s; remove its oldest snapshots, or have an admin type: %v",
		replica.ErrRefused, p.Name, units.Bytes(a.SnapshotBytes), k.host.ID, units.Bytes(a.BoundBytes), finding.Run("project set", p.Name, "--max-retained", "SIZE")))
}

// Uses has one server's figures, by project id.
type Uses = map[string]client.ProjectRetained

var useRoute = relay.Route[relay.None, Uses]{Path: "/peer/projects/retained"}

// Uses returns this server's last measurements, for the projects that retain anything.
func (k *Keeper) Uses() Uses {
	k.mu.Lock()
	defer k.mu.Unlock()
	uses := Uses{}
	for id, a := range k.accounts {
		if use := a.ProjectRetained; use.Bytes() > 0 {
			use.Server = k.host.ID.String()
			use.Stopped = k.stopped[id]
			uses[id] = use
		}
	}
	return uses
}

// AskAll returns the figures of this server, and of the others that answer soon.
func (k *Keeper) AskAll(ctx context.Context) (all []Uses) {
	servers := append([]record.ServerID{k.host.ID}, k.dir.View().Peers().Where(directory.Seen.Linked)...)
	for _, a := range useRoute.Within(k.host.PeerTimeout/2).All(ctx, k.host.Relay, servers, relay.None{}) {
		all = append(all, a.Answer)
	}
	return all
}

// Describe gives p, which has its bound, the figures of the server where it retains the most. A server where it exceeds
// the bound comes first.
func Describe(p *client.Project, servers ...Uses) {
	worst := p.Retained
	var stopped []string
	for _, uses := range servers {
		use := uses[p.ID]
		use.BoundBytes, use.Default = worst.BoundBytes, worst.Default
		stopped = append(stopped, use.Stopped...)
		if use.IsExceeded() && !worst.IsExceeded() || use.IsExceeded() == worst.IsExceeded() && use.Bytes() > worst.Bytes() {
			worst = use
		}
	}
	slices.Sort(stopped)
	worst.Stopped = slices.Compact(stopped)
	p.Retained = worst
}
