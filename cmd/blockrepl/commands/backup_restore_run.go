package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

// Comes from: backup_restore_all.go, for each volume. Does: plans its restore; then creates NAME.partial, has one of
// its members fill it, sets its options and renames it, unless that member has replaced it by NAME. Goes to: the admin API.
//
// A client could take a half-filled volume for an empty one and format it, so the name comes last. The cluster holds
// all progress: the next run finds out from Client.Restored where this one stopped.

const (
	// fillTries bounds the attempts at one volume. Each resumes the one before, at another member if there is one.
	fillTries = 3
	fillPause = 2 * time.Second
	// nameBytesMax is the longest name of a volume.
	nameBytesMax = 64

	listsLag = "the store's lists lag, and do not show its backups yet"
)

// restoreItem is one archived volume, and its line in the report.
type restoreItem struct {
	Volume     string    `json:"volume"`
	SourceUUID string    `json:"source_uuid"`
	Outcome    string    `json:"outcome"`
	Reason     string    `json:"reason,omitempty"`
	Next       string    `json:"next,omitempty"`
	UUID       string    `json:"uuid,omitempty"`
	Number     uint64    `json:"number,omitempty"`
	Time       time.Time `json:"time,omitzero"`
	Servers    []string  `json:"servers,omitempty"`
	Resumed    bool      `json:"resumed,omitempty"`
	Snapshots  []string  `json:"snapshots,omitempty"` // these stay in the archive
	Notes      []string  `json:"notes,omitempty"`     // options that cannot hold, and writes that are missing
	// State is that of a restored volume when it became whole.
	State client.VolumeState `json:"state,omitempty"`

	archived *client.ArchiveVolume
	exit     int  // of a failure
	changed  bool // this run has changed the cluster for it, or may have
	unsure   bool // an unanswered request may have completed it
	q        client.FromArchiveRequest
	plan     client.FromArchiveReport
	options  option.Values
	way      restoreWay
	into     string                  // the volume that is filled: Volume, or its partial volume
	became   string                  // its name once it is filled
	replaces []*client.ClusterVolume // blank or unreachable, and in the way
	filler   string                  // the server that is filling it, or ""; guarded by restoreAll.mu
}

func (it *restoreItem) fail(err error) {
	f := asFailure(err)
	it.Outcome, it.Reason, it.Next, it.exit = outcomeFailed, strings.TrimPrefix(f.Err.Error(), "backup restore: "), f.Next, f.Code
}

// noteChange notes the result of a request that changes the cluster, and returns err.
func (it *restoreItem) noteChange(err error) error {
	it.changed = it.changed || err == nil || codeOf(err) == client.CodeTimeout || codeOf(err) == client.CodeIncomplete
	return err
}

// noteLastChange notes the result of a request that may complete the restore. That may fail halfway with any
// error but a refusal.
func (it *restoreItem) noteLastChange(err error) error {
	it.changed = it.changed || err == nil || codeOf(err) != client.CodeRefused
	it.unsure = err != nil && (it.unsure || codeOf(err) == client.CodeTimeout)
	return err
}

// partialName returns the name of the volume while it is filled.
func (it *restoreItem) partialName() string {
	if over := len(it.Volume+client.PartialSuffix) - nameBytesMax; over > 0 {
		id := "-" + shortID(it.archived.UUID)
		return it.Volume[:len(it.Volume)-over-len(id)] + id + client.PartialSuffix
	}
	return it.Volume + client.PartialSuffix
}

// prepare decides how the item is restored, or gives it an outcome. It changes nothing in the cluster.
func (r *restoreAll) prepare(ctx context.Context, it *restoreItem) (err error) {
	it.q, it.into = r.q, it.partialName()
	it.q.Volume = it.SourceUUID
	own := r.status.VolumeByID(it.SourceUUID)
	there := cmp.Or(own, r.status.ClusterVolume(it.Volume))
	var has content
	givenUp := there != nil && r.givesUp(there)
	if givenUp {
		own = nil
	} else if there != nil {
		has = r.contents[there.UUID]
	}
	if has.err != nil && (own == nil || len(own.Served) == 0 || it.q.To != "") {
		return has.err
	}
	// The volume of an earlier run may be archived by now. Its source then decides, until a client has written.
	again := own != nil && r.isArchived(has.SourceUUID) && (has.Client == "" || it.q.To != "")
	if again {
		it.q.Volume = r.sourceOf(own.UUID, has.SourceUUID)
	} else if own != nil && it.q.To == "" {
		it.Outcome, it.UUID = outcomePresent, own.UUID
		return nil
	}
	if it.plan, err = r.a.PlanRestore(ctx, it.Volume, it.q); (err != nil || it.plan.Baseless != "") && it.archived.Unlisted {
		return &term.Failure{Code: term.ExitError, Err: errors.New(listsLag), Next: "wait until they do"}
	} else if err != nil {
		return err
	}
	it.Number, it.Time, it.Snapshots, it.Notes = it.plan.Number, it.plan.Time, it.plan.Snapshots, missingWrites(&it.plan)
	if it.archived.Options[option.Backup] == "no" {
		it.Notes = append(it.Notes, "it has backup=no, so the archive lacks what was written since that was set")
	}
	if there == nil || givenUp || has.Blank() && own == nil {
		return r.prepareNew(ctx, it, there)
	}
	if it.way, err = wayInto(there.Name, &has.Restored, &it.plan, it.q.To); err != nil {
		return &term.Failure{Code: term.ExitRefused, Err: err,
			Next: fmt.Sprintf("restore it under another name: blockrepl backup restore NEW --source %s%s", shortID(it.q.Volume), r.flags+r.atFlag())}
	}
	it.into, it.UUID, it.Servers = there.Name, there.UUID, there.InSync
	if it.way == wayFill {
		dry := it.q
		dry.DryRun = true
		_, err := atServer(r.a, it.Servers[0], it.UUID).FromArchive(ctx, it.into, dry)
		return err
	}
	it.Outcome, it.Notes = outcomePresent, nil
	if has.Number < it.plan.Number {
		it.Notes = []string{fmt.Sprintf("it is in use, and began with number %d; the archive has reached number %d since", has.Number, it.plan.Number)}
	}
	it.Number, it.Time = 0, time.Time{}
	return nil
}

// sourceOf returns the archived volume that an earlier run has restored as own, by reading the volume read. That is read
// itself, unless it stood in for one without a base.
func (r *restoreAll) sourceOf(own, read string) string {
	for i := range r.listed {
		if v := &r.listed[i]; v.ReplacedBy == own && len(v.Spans) == 0 && v.Continues != nil && v.Continues.UUID == read {
			return v.UUID
		}
	}
	return read
}

// prepareNew prepares the way through a partial volume. old, if not nil, is a blank or unreachable volume that it replaces.
func (r *restoreAll) prepareNew(ctx context.Context, it *restoreItem, old *client.ClusterVolume) (err error) {
	if old != nil {
		why := "was never written"
		if old.State == client.StateUnreachable {
			why = "is unreachable"
		}
		it.replaces, it.Notes = []*client.ClusterVolume{old}, append(it.Notes, fmt.Sprintf("it replaces the volume %s of this cluster, which %s", old.Name, why))
	}
	free := it.into
	if partial := r.status.ClusterVolume(it.into); partial != nil {
		has := r.contents[partial.UUID]
		if r.givesUp(partial) {
			has.Unused = true
		} else if has.err != nil {
			return has.err
		}
		if it.way, err = wayInto(it.into, &has.Restored, &it.plan, it.q.To); err != nil {
			return &term.Failure{Code: term.ExitRefused, Err: err, Next: "if nobody needs it: blockrepl volume remove " + it.into}
		}
		free = shortID(partial.UUID) + client.PartialSuffix
		if it.way == wayReplace { // the last run stopped before it began to fill
			it.replaces, it.way = append(it.replaces, partial), wayCreate
		} else {
			it.UUID, it.Servers = partial.UUID, partial.InSync
		}
	}
	if r.lost != nil { // a dry run, and no volume can be created yet
		return nil
	}
	create := createRequest(r.c, it.plan.VolumeBytes)
	create.IgnoreSpace = create.IgnoreSpace || it.way != wayCreate || len(it.replaces) > 0 // these volumes hold the space now
	var unmet []string
	it.options, unmet, err = fitOptions(ctx, r.a, &r.status, free, create, it.plan.Options, r.given)
	it.Notes = append(it.Notes, unmet...)
	return err
}

func (r *restoreAll) givesUp(v *client.ClusterVolume) bool {
	return v.State == client.StateUnreachable && r.c.Bool("no-majority")
}

// restored asks a copy of v what it holds.
func (r *restoreAll) restored(ctx context.Context, v *client.ClusterVolume) (client.Restored, error) {
	if v.State == client.StateUnreachable {
		return client.Restored{}, &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("the volume %s of this cluster is unreachable: %s", v.Name, v.Reason),
			Next: "start its servers; or, if its data is lost for good, add --no-majority, which removes it"}
	}
	serving := []client.VolumeState{client.StateHealthy, client.StateDegraded, client.StateCatchingUp, client.StateResyncing}
	if len(v.InSync) == 0 || !slices.Contains(serving, v.State) {
		return client.Restored{}, &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("the volume %s of this cluster is %s: %s", v.Name, v.State, v.Reason), Next: v.Next}
	}
	ctx, cancel := context.WithTimeout(ctx, findWait)
	defer cancel()
	return atServer(r.a, cmp.Or(v.Master, v.InSync[0]), v.UUID).Restored(ctx, v.Name)
}

// atServer returns a client for one volume at one server. Only with the server "" is a command passed on to the master.
func atServer(a *client.Client, server, uuid string) *client.Client {
	a = a.ByID(uuid)
	a.Server = server
	return a
}

// restore carries out a prepared item.
func (r *restoreAll) restore(ctx context.Context, it *restoreItem) error {
	if err := r.create(ctx, it); err != nil {
		return err
	}
	if it.plan.Direct && it.options != nil {
		it.q.As = &client.FinalVolume{Name: it.Volume, Options: it.options.Only(option.IsLate).Changed()}
	}
	if it.way != wayKeep {
		if err := r.fill(ctx, it); err != nil {
			return err
		}
	}
	a := atServer(r.a, "", it.UUID)
	if it.options == nil { // the volume was there
		var unmet []string
		it.options, unmet = optionsOfExisting(r.c, a, it.into, it.plan.Options, r.given)
		it.Notes = append(it.Notes, unmet...)
		return it.noteLastChange(setLate(r.c, a, it.into, it.options))
	}
	return it.noteLastChange(finishRestored(r.c, a, cmp.Or(it.became, it.into), it.Volume, it.options.Only(option.IsLate).Changed()))
}

// finishRestored sets the late options of the whole volume that is called now, and gives it its name.
func finishRestored(c *cli.Context, a *client.Client, now, name string, late option.Values) error {
	if err := setLate(c, a, now, late); err != nil || now == name {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), findWait)
	defer cancel()
	_, err := a.Rename(ctx, now, client.RenameRequest{To: name})
	return err
}

// create removes the volumes that are in the way, and creates the partial volume unless that exists.
func (r *restoreAll) create(ctx context.Context, it *restoreItem) error {
	r.creating <- struct{}{}
	defer func() { <-r.creating }()
	for _, v := range it.replaces {
		if err := r.remove(ctx, it, v); err != nil {
			return err
		}
	}
	if it.way != wayCreate {
		return nil
	}
	q := createRequest(r.c, it.plan.VolumeBytes)
	option.Fill(&q, it.options.Only(option.IsEarly))
	if !it.plan.Direct {
		q.Image = it.Volume + ".img" // the rename does not move the file
	}
	made, err := r.a.Create(ctx, it.into, q)
	it.UUID, it.Servers = made.UUID, slices.DeleteFunc(made.Servers, func(id string) bool { return slices.Contains(made.Absent, id) })
	if len(made.Absent) > 0 {
		it.Notes = append(it.Notes, "it is degraded until it has reached "+strings.Join(made.Absent, " and "))
	}
	return it.noteChange(err)
}

// remove removes a volume that is still blank, or still unreachable. The plan may be hours old.
func (r *restoreAll) remove(ctx context.Context, it *restoreItem, v *client.ClusterVolume) (err error) {
	var unchanged bool
	lost := v.State == client.StateUnreachable
	if lost {
		var s client.ClusterStatus
		s, err = r.a.ClusterStatus(ctx, "")
		now := s.VolumeByID(v.UUID)
		unchanged = now != nil && now.State == client.StateUnreachable
	} else {
		var has client.Restored
		has, err = r.restored(ctx, v)
		unchanged = has.Blank()
	}
	if err != nil {
		return err
	}
	if !unchanged {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("the volume %s of this cluster has changed since the command began", v.Name)}
	}
	_, err = atServer(r.a, "", v.UUID).Remove(ctx, v.Name, client.RemoveRequest{NoMajority: lost})
	return it.noteChange(err)
}

// fill has a member read the archive into the volume. After an error it returns the first.
func (r *restoreAll) fill(ctx context.Context, it *restoreItem) (first error) {
	defer r.assign(it, nil)
	members := slices.DeleteFunc(slices.Clone(it.Servers), func(id string) bool { return r.blind[id] != nil })
	if len(members) == 0 {
		return r.cannotRead(it.Servers)
	}
	for try := 1; ; try++ {
		server := r.assign(it, members)
		done, err := atServer(r.a, server, it.UUID).FromArchive(ctx, it.into, it.q)
		if it.noteLastChange(err) == nil {
			it.Number, it.Time, it.Resumed, it.State = done.Number, done.Time, done.Resumed, done.State
			it.became, it.UUID = done.Volume, cmp.Or(done.UUID, it.UUID)
			return nil
		}
		first = cmp.Or(first, err)
		e, answered := errors.AsType[*client.CommandError](err)
		if answered && e.Code == client.CodeBadRequest || try == fillTries || !clock.Sleep(ctx, fillPause) {
			return first
		}
		if len(members) > 1 {
			members = slices.DeleteFunc(members, func(id string) bool { return id == server })
		}
	}
}

// assign makes the least busy of members the item's filler, and returns it. Without members the item has none.
func (r *restoreAll) assign(it *restoreItem, members []string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	it.filler = ""
	fills := map[string]int{}
	for _, other := range r.Volumes {
		fills[other.filler]++
	}
	if len(members) > 0 {
		it.filler = slices.MinFunc(members, func(a, b string) int { return fills[a] - fills[b] })
	}
	return it.filler
}
