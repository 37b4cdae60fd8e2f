package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

// Comes from: backup restore --all. Does: checks the archive and the cluster, plans every volume, and only then
// restores them side by side. Goes to: backup_restore_choose.go and backup_restore_run.go; backup_restore_report.go.

const (
	// restoresPerServer and restoresMax bound the volumes that are filled at once. Each takes about 50 MiB of its
	// server's memory.
	restoresPerServer, restoresMax = 2, 32
	// lookupsMax bounds the requests that only read, and run at once.
	lookupsMax = 8
)

// restoreAll is one run of the command. Its exported fields are the report.
type restoreAll struct {
	Archive string         `json:"archive"`
	Cluster string         `json:"cluster"`      // that wrote the backups
	At      string         `json:"at,omitempty"` // the moment, in a form that means the same later
	Volumes []*restoreItem `json:"volumes"`
	Damaged string         `json:"damaged,omitempty"` // errors of volumes whose names cannot be read

	c        *cli.Context
	a        *client.Client
	q        client.FromArchiveRequest
	given    option.Values
	flags    string               // those that name the archive, for advice
	status   client.ClusterStatus // before the first change
	contents map[string]content   // by the uuids of its volumes
	listed   []client.ArchiveVolume
	lost     error            // why no volume can be created; only a dry run continues
	blind    map[string]error // the servers that cannot read the archive

	creating chan struct{} // a lock: volumes that are placed at once would all choose the same servers
	mu       sync.Mutex    // guards the items' fillers, finished and the output
	finished int64         // bytes that the ended restores were to read
}

func runRestoreAll(c *cli.Context, a *client.Client, q client.FromArchiveRequest, given option.Values) error {
	if c.IsSet("source") || given[option.Label] != "" || given[option.Image] != "" {
		return term.Usagef("backup restore: --source, --label and --image are about one volume, and do not go with --all")
	}
	switch m, err := client.ParseMoment(q.To, time.Now()); {
	case err != nil: // the newest state, or a snapshot
	case m.Seq != 0:
		return term.Usagef("backup restore: each volume has numbers of its own; with --all, --at takes a time or a snapshot's name")
	case strings.HasPrefix(q.To, "-"): // all volumes get the same moment
		q.To = client.Moment{Time: m.Time.Truncate(time.Second)}.String()
	}
	q.DryRun = false
	r := &restoreAll{At: q.To, c: c, a: a, q: q, given: given, flags: archiveFlags(c), creating: make(chan struct{}, 1)}
	ctx, cancel := untilTimeout(c)
	defer cancel()
	if err := r.survey(ctx); err != nil {
		return err
	}
	r.each(ctx, lookupsMax, r.prepare)
	if err := r.checkReaders(ctx); err != nil {
		return err
	}
	r.printPlan()
	if !c.Bool("dry-run") {
		stop := r.showProgress(ctx)
		r.each(ctx, min(restoresMax, restoresPerServer*max(1, len(runningHolders(&r.status))-len(r.blind))), r.restoreAndPrint)
		stop()
	}
	return r.conclude(ctx)
}

// survey reads the cluster and the archive, and chooses the volumes.
func (r *restoreAll) survey(ctx context.Context) (err error) {
	if r.status, err = r.a.ClusterStatus(ctx, ""); err != nil {
		return err
	}
	list, err := r.a.Archives(ctx, r.q.ArchivePlace, "")
	switch {
	case err != nil:
		return err
	case len(list.Volumes) == 0 && list.Damaged != "":
		first, _, _ := strings.Cut(list.Damaged, "\n")
		return fmt.Errorf("backup restore: no volume of %s can be read: %s", list.Archive, first)
	case len(list.Volumes) == 0:
		return fmt.Errorf("backup restore: %s lists no volume; check the address and its prefix, or wait if the store's lists lag", list.Archive)
	}
	r.examine(ctx)
	m, _ := client.ParseMoment(r.q.To, time.Now()) // zero for the newest state and for a snapshot
	ch := choice{at: m.Time, patterns: r.c.Args().Slice(), cluster: r.c.String("cluster"), own: &r.status, contents: r.contents, flags: r.flags}
	if r.Volumes, r.Cluster, err = ch.choose(list.Volumes); err != nil {
		return err
	}
	r.Archive, r.listed, r.Damaged = list.Archive, list.Volumes, namelessDamage(&list)
	r.lost = checkLosses(&r.status, "")
	if r.lost != nil {
		if !r.c.Bool("dry-run") {
			return r.lost
		}
		r.status.ClusterVolumes = slices.DeleteFunc(r.status.ClusterVolumes, func(v client.ClusterVolume) bool { return v.State == client.StateUnreachable })
	}
	if ch.cluster == "" && r.Cluster != r.status.Cluster {
		return r.checkFresh()
	}
	return nil
}

// examine asks every volume of the cluster what it holds.
func (r *restoreAll) examine(ctx context.Context) {
	list := make([]content, len(r.status.ClusterVolumes))
	inParallel(len(list), lookupsMax, func(i int) {
		list[i].Restored, list[i].err = r.restored(ctx, &r.status.ClusterVolumes[i])
	})
	r.contents = map[string]content{}
	for i, has := range list {
		r.contents[r.status.ClusterVolumes[i].UUID] = has
	}
}

// namelessDamage returns the errors that concern none of the listed volumes.
func namelessDamage(list *client.ArchiveList) string {
	listed := func(line string) bool {
		return slices.ContainsFunc(list.Volumes, func(v client.ArchiveVolume) bool { return strings.Contains(line, v.UUID) })
	}
	return strings.Join(slices.DeleteFunc(strings.Split(list.Damaged, "\n"), listed), "\n")
}

// checkFresh refuses another cluster's archive if this cluster has data of its own, and none from that archive.
func (r *restoreAll) checkFresh() error {
	used := ""
	for i := range r.status.ClusterVolumes {
		v := &r.status.ClusterVolumes[i]
		has := r.contents[v.UUID]
		if r.isArchived(has.SourceUUID) {
			return nil
		}
		if !has.Unused {
			used = cmp.Or(used, v.Name)
		}
	}
	if used == "" {
		return nil
	}
	return &term.Failure{Code: term.ExitRefused,
		Err:  fmt.Errorf("backup restore: the archive belongs to the cluster %s; this is the cluster %s, which has volumes of its own, such as %s", r.Cluster, r.status.Cluster, used),
		Next: "to restore it here, add --cluster " + r.Cluster}
}

func (r *restoreAll) isArchived(uuid string) bool {
	return slices.ContainsFunc(r.listed, func(v client.ArchiveVolume) bool { return v.UUID == uuid })
}

// pending returns the items without an outcome, smallest first, so that many are usable early.
func (r *restoreAll) pending() []*restoreItem {
	list := slices.DeleteFunc(slices.Clone(r.Volumes), func(it *restoreItem) bool { return it.Outcome != "" })
	slices.SortStableFunc(list, func(a, b *restoreItem) int { return cmp.Compare(a.plan.ReadBytes, b.plan.ReadBytes) })
	return list
}

// each calls do for the pending items, limit at a time. An error fails only its item.
func (r *restoreAll) each(ctx context.Context, limit int, do func(context.Context, *restoreItem) error) {
	items := r.pending()
	inParallel(len(items), limit, func(i int) {
		if ctx.Err() != nil {
			return
		}
		if err := do(ctx, items[i]); err != nil && ctx.Err() == nil {
			items[i].fail(err)
		}
	})
}

// checkReaders finds the servers that cannot read the archive, and refuses if a volume might lie only on those.
func (r *restoreAll) checkReaders(ctx context.Context) error {
	pending := r.pending()
	if len(pending) == 0 || ctx.Err() != nil {
		return nil
	}
	r.blind = map[string]error{}
	probe, holders := pending[0], runningHolders(&r.status)
	inParallel(len(holders), lookupsMax, func(i int) {
		if _, err := atServer(r.a, holders[i], "").PlanRestore(ctx, probe.Volume, probe.q); err != nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.blind[holders[i]] = err
		}
	})
	blind := slices.Sorted(maps.Keys(r.blind))
	for _, it := range pending {
		var q client.CreateRequest
		option.Fill(&q, it.options)
		if copies := cmp.Or(len(q.Servers), q.Copies, min(3, len(holders))); len(blind) > 0 && len(blind) >= copies && ctx.Err() == nil {
			return r.cannotRead(blind)
		}
	}
	return nil
}

// cannotRead returns the error for servers of which one must read the archive.
func (r *restoreAll) cannotRead(servers []string) error {
	var all []error
	for _, id := range servers {
		all = append(all, fmt.Errorf("server %s cannot read the archive: %w", id, r.blind[id]))
	}
	return &term.Failure{Code: term.ExitRefused, Err: errors.Join(all...),
		Next: "each volume is read by one of its own servers, so put the key and the credentials on every server, or mount the directory there"}
}

// runningHolders returns the servers that answer and may hold copies.
func runningHolders(s *client.ClusterStatus) (ids []string) {
	for i := range s.Servers {
		if o := &s.Servers[i]; !o.Door && o.Answers {
			ids = append(ids, o.Server)
		}
	}
	return ids
}
