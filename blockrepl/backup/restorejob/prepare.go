package restorejob

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
)

// Comes from: plan.go, once for each volume, and run.go, before each attempt. Does: decides how to restore one volume,
// given what the cluster has now, and changes nothing. Goes to: the report, or fill.go.

// nameBytesMax is the longest name of a volume.
const nameBytesMax = 64

// way is the method by which a volume is restored.
type way int

const (
	wayCreate  way = iota // a new partial volume is filled and renamed
	wayReplace            // like wayCreate, after removing a blank volume of that name
	wayFill               // an existing volume is filled
	wayKeep               // an existing volume has the content already
)

// wayInto decides how to restore into the existing volume name, whose content has describes. It returns an error if the
// volume holds data that must not be overwritten. The restore is of the moment at, and reads the archived volume source
// at least up to the record number.
func wayInto(name string, has *client.Restored, source, at string, number uint64) (way, error) {
	same := has.SourceUUID == source
	whole := same && has.Done && has.To == at
	switch {
	case has.Blank():
		return wayReplace, nil
	case whole && (has.Number >= number || has.Client != ""):
		return wayKeep, nil
	case has.Client != "":
		return 0, fmt.Errorf("client %q has written to the volume %s of this cluster", has.Client, name)
	case same || has.Unused:
		return wayFill, nil
	}
	return 0, fmt.Errorf("the volume %s of this cluster holds other data", name)
}

// content is what a volume of the cluster holds, or why that is unknown.
type content struct {
	client.Restored
	err error
}

// cluster holds a restore job's request, and the state of the cluster as the job last saw it.
type cluster struct {
	reach    Reach
	request  *client.RestoreJobRequest
	status   *client.ClusterStatus
	contents map[string]content // what each volume holds, by uuid; set only while planning, because an attempt asks anew
	lost     error              // set if lost servers prevent the creation of volumes; only a dry run continues then
}

func (c *cluster) contentOf(ctx context.Context, v *client.ClusterVolume) content {
	if has, known := c.contents[v.UUID]; known {
		return has
	}
	return c.ask(ctx, v)
}

// ask asks a server with a copy of v whether v is blank, restored, or written by a client.
func (c *cluster) ask(ctx context.Context, v *client.ClusterVolume) (has content) {
	serving := []client.VolumeState{client.StateHealthy, client.StateDegraded, client.StateCatchingUp, client.StateResyncing}
	switch {
	case v.State == client.StateUnreachable:
		has.err = unavailable(fmt.Sprintf("the volume %s of this cluster is unreachable: %s", v.Name, v.Reason),
			"start the volume's servers; or, if its data is lost for good, add --no-majority, which removes it")
	case len(v.InSync) == 0 || !slices.Contains(serving, v.State):
		has.err = unavailable(fmt.Sprintf("the volume %s of this cluster is %s: %s", v.Name, v.State, v.Reason), v.Next)
	default:
		ctx, cancel := context.WithTimeout(ctx, requestWait)
		defer cancel()
		has.Restored, has.err = c.reach(cmp.Or(v.Master, v.InSync[0]), v.UUID).Restored(ctx, v.Name)
	}
	return has
}

// attempt is one attempt to restore one volume. While a job is planned, each volume gets an attempt that is prepared
// but not carried out.
type attempt struct {
	volumeRow
	cluster
	history *attempts // the earlier attempts; nil while the job is planned

	q        client.FromArchiveRequest
	plan     client.FromArchiveReport
	isNew    bool // the restore creates the volume by way of NAME.partial, with the options below
	options  option.Values
	image    string // the new volume's image file, unless the request names one; "" leaves the choice to the servers
	way      way
	into     string                  // the volume that is filled: Volume, or its partial volume
	replaces []*client.ClusterVolume // volumes to remove first, because they are blank or unreachable and have a needed name
}

func (at *attempt) isPlan() bool { return at.history == nil }

// partialName returns the temporary name NAME.partial that a volume has while it is restored. If that would be too
// long, it shortens NAME and adds the start of uuid, the archived volume's id.
func partialName(volume, uuid string) string {
	if over := len(volume+client.PartialSuffix) - nameBytesMax; over > 0 {
		id := "-" + shortID(uuid)
		return volume[:len(volume)-over-len(id)] + id + client.PartialSuffix
	}
	return volume + client.PartialSuffix
}

// givesUp reports whether v is unreachable, and the job may remove it. Only the planning at the job's start may decide
// that (rule J5).
func (at *attempt) givesUp(v *client.ClusterVolume) bool {
	if v.State != client.StateUnreachable {
		return false
	}
	if at.isPlan() && at.request.NoMajority {
		at.GivesUp = append(at.GivesUp, v.UUID)
	}
	return slices.Contains(at.GivesUp, v.UUID)
}

// prepare decides how the volume is restored, or gives it the outcome "present".
func (at *attempt) prepare(ctx context.Context) (err error) {
	at.q = at.fillRequest(at.Source)
	at.into = partialName(at.Volume, at.SourceUUID)
	var own *client.ClusterVolume // the archived volume itself, if this cluster still has it
	if at.request.Volume == "" {
		own = at.status.VolumeByID(at.SourceUUID)
	}
	there := cmp.Or(own, at.status.ClusterVolume(at.Volume))
	var has content
	givenUp := there != nil && at.givesUp(there)
	if givenUp {
		own = nil
	} else if there != nil {
		has = at.contentOf(ctx, there)
	}
	if has.err != nil && (own == nil || len(own.Served) == 0 || at.q.To != "") {
		return has.err
	}
	if own != nil && at.Source == at.SourceUUID && at.q.To == "" {
		at.markPresent(own)
		if at.lacksSnapshots(&has.Restored) {
			at.note("the volume was restored without its snapshots, which cannot be added later")
		}
		return nil
	}
	at.plan, err = at.reach("", "").PlanRestore(ctx, at.Volume, at.q)
	if own != nil && at.Source != at.SourceUUID && (err != nil || at.plan.SourceUUID != has.SourceUUID) {
		at.markPresent(own) // own was restored from another source, and is the newest volume of its name
		return nil
	}
	if err != nil {
		return err
	}
	if at.isPlan() {
		at.Number, at.Time, at.Reads, at.ReadBytes = at.plan.Number, at.plan.Time, at.plan.SourceUUID, at.plan.ReadBytes
	}
	at.Snapshots = at.plan.Snapshots
	at.RestoredSnapshots = len(at.snapshots().Names)
	at.note(at.snapshots().Notes...)
	at.note(at.plan.Remarks...)
	at.note(missingWrites(&at.plan)...)
	if share := at.plan.Share; share != nil {
		at.note(fmt.Sprintf("the volume had a share (%s), which a restore does not create; see `%v`", sharetext.Summary(share), finding.Run("share list")))
	}
	if at.NoBackup {
		at.note("the volume has backup=no, so the archive lacks what was written since that was set")
	}
	if there == nil || givenUp || has.Blank() && own == nil {
		return at.prepareNew(ctx, there)
	}
	return at.prepareExisting(ctx, there, &has.Restored)
}

// snapshots returns the snapshots that the plan brings back, which may be none.
func (at *attempt) snapshots() *client.RestoredSnapshots {
	return cmp.Or(at.plan.WithSnapshots, &client.RestoredSnapshots{})
}

// lacksSnapshots reports whether the request asks for snapshots, and an earlier restore has filled a volume without them.
func (at *attempt) lacksSnapshots(has *client.Restored) bool {
	return at.request.WithSnapshots && has.Done && !has.WithSnapshots
}

// note adds remarks to the volume's row in the report, and skips those that the row has already.
func (at *attempt) note(notes ...string) {
	for _, note := range notes {
		if !slices.Contains(at.Notes, clip(note)) {
			at.Notes = append(slices.Clip(at.Notes), clip(note))
		}
	}
}

func (at *attempt) markPresent(v *client.ClusterVolume) {
	at.RestoreJobVolume = client.RestoreJobVolume{Volume: at.Volume, SourceUUID: at.SourceUUID, Outcome: client.RestorePresent, UUID: v.UUID}
}

// prepareExisting prepares a restore into an existing volume that has the wanted name. has describes that volume's
// content.
func (at *attempt) prepareExisting(ctx context.Context, there *client.ClusterVolume, has *client.Restored) (err error) {
	at.way, err = wayInto(there.Name, has, at.plan.SourceUUID, at.q.To, at.Number)
	// A job for one volume never overwrites a finished restore. If it repeats that restore, it finds its work done.
	if err == nil && at.way == wayFill && has.Done && at.request.Volume != "" {
		if has.To != at.q.To {
			return &client.CommandError{Code: client.CodeRefused, Cause: client.CauseExists,
				Text: fmt.Sprintf("the volume %s exists, and holds an earlier restore", there.Name), Next: "choose another name"}
		}
		at.way = wayKeep
	}
	if err == nil && at.RestoredSnapshots > 0 && (at.way != wayKeep || at.lacksSnapshots(has)) {
		err = fmt.Errorf("the volume %s exists in this cluster, and only a new volume can be restored with snapshots", there.Name)
	}
	if err != nil {
		return refusal(err.Error(), "restore the volume under another name: "+restorewatch.RestoreByID(at.request, at.Source, at.q.To))
	}
	at.into = there.Name
	at.UUID = there.UUID
	at.Servers = there.InSync
	switch {
	case !at.isPlan():
		at.keep(has)
		return nil
	case at.way == wayKeep:
		at.markPresent(there)
		at.Servers = there.InSync
		at.Snapshots = at.plan.Snapshots
		if has.Number < at.plan.Number {
			at.Notes = []string{fmt.Sprintf("the volume began with record number %d of its backup; the archive has reached record number %d since", has.Number, at.plan.Number)}
		}
		return nil
	}
	at.Existed = true
	dry := at.q
	dry.DryRun = true
	_, err = at.reach(at.Servers[0], at.UUID).FromArchive(ctx, at.into, dry)
	return err
}

// keep notes the record number and time of the content that an earlier attempt has restored, if this attempt keeps that
// content.
func (at *attempt) keep(has *client.Restored) {
	if at.way == wayKeep && has.Number == at.plan.Number {
		at.Time = at.plan.Time
	}
	if at.way == wayKeep {
		at.Number = has.Number
	}
}

// prepareNew prepares a restore into a new partial volume. old, if not nil, is a blank or unreachable volume that the
// restored volume replaces.
func (at *attempt) prepareNew(ctx context.Context, old *client.ClusterVolume) (err error) {
	at.isNew = true
	if old != nil {
		why := "was never written"
		if old.State == client.StateUnreachable {
			why = "is unreachable"
		}
		at.replaces = []*client.ClusterVolume{old}
		at.note(fmt.Sprintf("the restored volume replaces the volume %s of this cluster, which %s", old.Name, why))
	}
	partial := at.status.ClusterVolume(at.into)
	if partial != nil {
		if err := at.preparePartial(ctx, partial); err != nil {
			return err
		}
	}
	if at.lost != nil { // This is a dry run while servers are lost, so no volume could be created yet.
		return nil
	}
	notes, err := at.chooseOptions(ctx, at.into, partial)
	if at.way == wayCreate || at.isPlan() { // otherwise the existing partial volume keeps its options, so these notes do not apply
		at.note(notes...)
	}
	return err
}

// chooseOptions decides the options of a new volume, and explains those that are left out. It tries them under the name
// free, unless an earlier attempt has left the volume partial.
func (at *attempt) chooseOptions(ctx context.Context, free string, partial *client.ClusterVolume) (notes []string, err error) {
	given := option.Values(at.request.Options)
	if partial != nil {
		free = trialName(partial.UUID)
		given = given.Only(option.Except(option.Image)) // the existing partial volume is already using that image
	}
	archived, unmet := at.archived()
	create := at.createRequest()
	// Skip the check, because the partial or replaced volumes already hold the space.
	create.IgnoreSpace = create.IgnoreSpace || at.way != wayCreate || len(at.replaces) > 0
	at.options, notes, err = fitOptions(ctx, at.reach("", ""), at.status, free, create, archived, given)
	return append(notes, unmet...), err
}

// preparePartial decides whether to fill, keep or replace a partial volume that an earlier attempt has left.
func (at *attempt) preparePartial(ctx context.Context, partial *client.ClusterVolume) (err error) {
	has := content{Restored: client.Restored{Unused: true}}
	if !at.givesUp(partial) {
		has = at.contentOf(ctx, partial)
	}
	if has.err != nil {
		return has.err
	}
	if at.way, err = wayInto(at.into, &has.Restored, at.plan.SourceUUID, at.q.To, at.Number); err != nil {
		return refusal(err.Error(), "if nobody needs it: "+finding.Run("volume remove", at.into).Text)
	}
	if at.way == wayReplace { // the last attempt stopped before it began to fill
		at.replaces = append(at.replaces, partial)
		at.way = wayCreate
		return nil
	}
	if at.lacksSnapshots(&has.Restored) {
		at.way = wayFill
	}
	at.UUID = partial.UUID
	at.Servers = partial.InSync
	at.keep(&has.Restored)
	return nil
}

// fillRequest returns the request that plans and reads the archived volume source.
func (at *attempt) fillRequest(source string) client.FromArchiveRequest {
	q := at.request
	return client.FromArchiveRequest{ArchivePlace: q.ArchivePlace, Volume: source, To: q.At, AcceptLoss: q.AcceptLoss, WithSnapshots: q.WithSnapshots}
}

func (at *attempt) createRequest() client.CreateRequest {
	return client.CreateRequest{SizeBytes: at.plan.VolumeBytes, DataBytes: at.plan.DataBytes, IgnoreSpace: at.request.IgnoreSpace}
}

// archived returns the options of the backup that the volume may get.
func (at *attempt) archived() (options option.Values, unmet []string) {
	if at.request.Volume == "" {
		return at.plan.Options, nil
	}
	return archivedOptions(&at.plan, at.request.Options)
}
