package restorejob

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: try.go and attended.go, which each take the steps create, fill and finish of a prepared attempt. Does:
// creates NAME.partial, has one of its members fill it, sets its options and renames it, unless that member has replaced
// it by NAME. Goes to: operations.go, and from there to package restorer.

// setPause is the pause between two tries to set the options of a filled volume.
const setPause = 200 * time.Millisecond

// attempts records what the earlier attempts to restore one volume have done, for the next attempt.
type attempts struct {
	failures int
	failedAt string // the member whose restore failed last, or ""
	changed  bool   // an attempt has changed the cluster, or may have
	unsure   bool   // a request without an answer may have completed the volume
}

// noteChange notes the result of a request that changes the cluster, and returns err.
func (h *attempts) noteChange(err error) error {
	h.changed = h.changed || !client.IsRefusal(err)
	return err
}

// noteLastChange is like noteChange, for a request that may complete the volume's restore. It also notes whether the
// request's outcome is unknown.
func (h *attempts) noteLastChange(err error) error {
	h.unsure = client.OutcomeOf(err) == client.OutcomeUnknown
	return h.noteChange(err)
}

// code returns the client.RestoreJobVolume.Code of a failure after these attempts, or "" if they have changed nothing.
func (h *attempts) code() string {
	switch {
	case h.unsure:
		return client.CodeTimeout
	case h.changed:
		return client.CodeIncomplete
	}
	return ""
}

// create creates the partial volume.
func (at *attempt) create(ctx context.Context) (client.CreateReport, error) {
	q := at.createRequest()
	option.Fill(&q, at.options.Only(option.IsEarly))
	q.Image = at.request.Options[option.Image]
	if q.Image == "" && at.RestoredSnapshots > 0 {
		q.SizeBytes = at.snapshots().FirstSizeBytes
		q.DataBytes = min(q.DataBytes, q.SizeBytes)
	}
	q.Image = cmp.Or(q.Image, at.image)
	made, err := at.reach("", "").Create(ctx, at.into, q)
	at.UUID = made.UUID
	at.Servers = slices.DeleteFunc(slices.Clone(made.Servers), func(id string) bool { return slices.Contains(made.Absent, id) })
	return made, at.history.noteChange(err)
}

// remove removes a volume that is in the way of the restore. It first checks that the volume is still blank, or still
// unreachable, because the attempt's cluster status may be hours old.
func (at *attempt) remove(ctx context.Context, v *client.ClusterVolume) error {
	var unchanged bool
	lost := v.State == client.StateUnreachable
	if lost {
		status, err := at.reach("", "").StatusOf(ctx, client.StatusQuery{Volumes: []string{v.UUID}})
		if err != nil {
			return err
		}
		now := status.VolumeByID(v.UUID)
		unchanged = now != nil && now.State == client.StateUnreachable
	} else {
		has := at.ask(ctx, v)
		if has.err != nil {
			return has.err
		}
		unchanged = has.Blank()
	}
	if !unchanged {
		return refusal(fmt.Sprintf("the volume %s of this cluster has changed since the job began", v.Name), "")
	}
	_, err := at.reach("", v.UUID).Remove(ctx, v.Name, client.RemoveRequest{NoMajority: lost})
	return at.history.noteChange(err)
}

// fill has the member server read the archive into the volume.
func (at *attempt) fill(ctx context.Context, server string) (done client.FromArchiveReport, err error) {
	if at.into != at.Volume && at.isNew && at.isDirect() {
		at.q.As = &client.FinalVolume{Name: at.Volume, Options: at.options.Only(option.IsLate).Changed()}
	}
	at.q.IgnoreSpace = at.request.IgnoreSpace
	done, err = at.reach(server, at.UUID).FromArchive(ctx, at.into, at.q)
	if err != nil {
		at.history.failedAt = server
		at.history.changed = at.history.changed || codeOf(err) != client.CodeRefused // any error but a refusal may come after a part was written
	}
	at.UUID = cmp.Or(done.UUID, at.UUID)
	return done, at.history.noteLastChange(err)
}

// isDirect reports whether the servers may replace the partial volume. An image that the operator has chosen must stay
// where it is.
func (at *attempt) isDirect() bool { return at.plan.Direct && at.request.Options[option.Image] == "" }

// finish completes a volume that has all its content, and is called name now. It sets the options that had to wait for
// the content, and then renames the volume to its final name.
func (at *attempt) finish(ctx context.Context, name string) error {
	a := at.reach("", at.UUID)
	var late option.Values
	switch {
	case at.isNew && name == at.into: // otherwise the member has already created the volume with its final name and options
		late = at.options.Only(option.IsLate).Changed()
	case !at.isNew && at.Existed:
		archived, unmet := at.archived()
		var kept []string
		late, kept = optionsOfExisting(ctx, a, name, archived, at.request.Options)
		at.note(append(kept, unmet...)...)
	}
	if at.request.DryRun {
		return nil
	}
	if err := setLate(ctx, a, name, late); err != nil || !at.isNew || name == at.Volume {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	_, err := a.Rename(ctx, name, client.RenameRequest{To: at.Volume})
	return err
}

// setLate sets the options of a filled volume. It tries for up to requestWait.
func setLate(ctx context.Context, a Operations, volume string, late option.Values) error {
	if len(late) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	for {
		_, err := a.Set(ctx, volume, late.SetOnNew())
		if err == nil {
			return nil
		}
		if client.IsPermanent(err) || !clock.Sleep(ctx, setPause) {
			return &client.CommandError{Code: client.OutcomeOf(err).Code(), Cause: client.CauseOf(err),
				Text: fmt.Sprintf("%s has its content, but lacks some options: %v", volume, err), Next: late.Command(volume)}
		}
	}
}
