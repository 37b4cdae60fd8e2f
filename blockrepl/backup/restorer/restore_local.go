package restorer

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restore.go, for a partial volume that is to become NAME. Does: reads the archive once, on this server,
// into a staging image on each member, and creates NAME from those images as a clone is created. Goes to:
// restore_feed.go, and CreateClone.
//
// The partial volume stays empty, and NAME has its content before its first record. So no journal holds that content,
// and the archive gets it only as a base (full backup). A member that drops out gets a resync once NAME exists.
//
// Each staging image notes how far it has come. A later run, at any member, continues on the staging images that suit
// its plan, if they are enough to create the volume. A server that restarts has lost its staging image.

// batchTimeouts bounds the wait for a member's answer to a batch, as a multiple of the peer timeout. The last batch has
// only the general limit of a call, because it waits for an fsync of the whole staging image.
const batchTimeouts = 10

// progressWait bounds a call of progressStep. The staging image of a slower member is not continued.
const progressWait = 3 * time.Second

// beginRequest is the request of beginStep.
type beginRequest struct {
	Job  string `json:"job"`
	Name string `json:"name"` // the restored volume's final name
	staging.Start
}

// The steps of a restore into staging images. Each is sent to a member of the partial volume.
var (
	progressStep = relay.Route[relay.None, staging.Progress]{Path: "/v1/volumes/{name}/restore-progress"}
	beginStep    = relay.Route[beginRequest, relay.None]{Path: "/v1/volumes/{name}/restore-begin"}
	batchStep    = relay.Route[relay.Bytes, relay.None]{Path: "/v1/volumes/{name}/restore-batch-1", Bulk: true}
)

func (s *Service) serveProgress(ctx context.Context, v *volume.Volume, _ relay.None) (staging.Progress, error) {
	return s.server.Storage().StagingImages().Progress(ctx, v.UUID())
}

func (s *Service) serveBegin(ctx context.Context, v *volume.Volume, q beginRequest) (relay.None, error) {
	job, err := populate.OwningJob(ctx, v, q.Job, q.Name)
	if err == nil {
		err = s.server.Storage().StagingImages().Begin(ctx, populate.SpecOf(v, job, q.Name), q.Start)
	}
	return relay.None{}, s.populate.ExplainSpace(err)
}

func (s *Service) serveBatch(ctx context.Context, v *volume.Volume, encoded relay.Bytes) (relay.None, error) {
	b, err := decodeBatch(encoded)
	if err != nil {
		return relay.None{}, err
	}
	if relay.CallOf(ctx).From != s.server.ID() {
		v.Share.Populate.Served()
	}
	return relay.None{}, s.server.Storage().StagingImages().Put(ctx, b)
}

// allStage reports whether every linked server can take part in a restore into staging images, which needs TLS.
func (s *Service) allStage() bool {
	return !slices.ContainsFunc(s.server.Host().Links.Up(), func(l *peer.Link) bool { return !l.Private() })
}

// checkFinal validates the name and options of the final volume, which is to replace the partial volume v.
func (s *Service) checkFinal(ctx context.Context, v *volume.Volume, final *client.FinalVolume) error {
	if !client.ValidName(final.Name) || !resumable(v) {
		return fmt.Errorf("%w: %q cannot replace %s: that needs a valid name, and a volume whose name ends in %s", server.ErrBadRequest, final.Name, v.Name(), client.PartialSuffix)
	}
	if err := option.Values(final.Options).Only(option.IsLate).Check(); err != nil {
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return s.server.Lifecycle().Available(ctx, final.Name)
}

// mayStage reports whether the restore may use staging images, and replace the partial volume with a new volume called
// name. The partial volume must be empty, must not be pinned to its server, and must not use the image file that the
// new volume will need.
func (r *restoration) mayStage(table populate.WriterGenerations, name string) bool {
	_, written := table[volume.InitIdentity]
	return r.allStage() && !written && !wire.Prefilled(r.v.UUID()) && r.v.Pinned() == "" &&
		filepath.Base(r.v.Local().Image) != filepath.Base(datadir.ImageFile("", name))
}

// fromStagingImages restores into a staging image on each member, and creates the final volume from those images. It
// returns false and no error if too few members can begin a staging image, and the partial volume must be filled
// instead.
func (r *restoration) fromStagingImages(ctx context.Context, final *client.FinalVolume) (made bool, err error) {
	if _, err := populate.CheckOverwrite(ctx, r.v); err != nil {
		return false, err
	}
	if _, err := r.takeOver(ctx); err != nil {
		return false, err
	}
	status, err := r.v.StatusSoon(ctx)
	if err != nil {
		return false, err
	}
	p := &populate.Partial{ID: r.v.UUID(), Name: r.v.Name(), FinalName: final.Name, Job: r.job.ID, Members: status.Config.Members, Servers: populate.CopiesOf(&status)}
	f := r.newFeed(ctx, p)
	if err := r.beginStagingImages(ctx, p, f); err != nil {
		if populate.LacksSpace(err) && !r.ignoreSpace {
			r.populate.DropStagingImages(ctx, p)
			return false, err
		}
		if ctx.Err() == nil {
			r.server.Logger().Info("the servers cannot write a restore directly into their images, so it is written through the journal, which is slower", "volume", final.Name, "reason", err)
			r.populate.DropStagingImages(ctx, p)
		}
		r.plan.Rewind()
		return false, ctx.Err()
	}
	initialMembers, err := r.feedAll(ctx, f)
	if err != nil {
		return false, populate.Incomplete(r.v, err)
	}
	settings := r.finalNote(final.Name).With(roster.KeyRestoredAt, url.QueryEscape(r.job.At))
	create := populate.CreateCloneRequest{InitialMembers: r.withWitnesses(p, initialMembers), Settings: settings, Options: option.Values(final.Options).Only(option.IsLate)}
	id, created, err := r.populate.CreateFromStagingImages(ctx, p, create)
	if err != nil {
		return false, populate.LastStepFailed(r.v, err)
	}
	r.report.Volume = final.Name
	r.report.UUID = id.String()
	r.report.Servers = created.Servers
	r.report.State = client.StateHealthy
	if len(created.Absent) > 0 {
		r.report.State = client.StateDegraded
	}
	r.v = r.server.VolumeByID(id)
	return true, nil
}

// withWitnesses returns the new volume's initial members: those in staged, which have a staging image, and the
// witnesses that this server has a link to.
func (s *Service) withWitnesses(p *populate.Partial, staged []record.ServerID) (initialMembers []record.ServerID) {
	for _, m := range p.Members {
		if slices.Contains(staged, m.ID) || m.Role == roster.Witness && slices.Contains(s.server.Linked(), m.ID) {
			initialMembers = append(initialMembers, m.ID)
		}
	}
	return initialMembers
}

// newFeed returns a feed that sends the restored content to the members of p that hold a copy. Asynchronous copies are
// left out and get a resync later, because they would slow the restore down.
func (r *restoration) newFeed(ctx context.Context, p *populate.Partial) *feed {
	f := &feed{ctx: ctx, spec: populate.SpecOf(r.v, &r.job, p.FinalName), gate: &r.v.Share.Populate, self: r.server.ID()}
	var all []record.ServerID
	for _, m := range p.Members {
		all = append(all, m.ID)
		if m.Role == roster.Copy {
			f.servers = append(f.servers, m.ID)
		}
	}
	f.enough = func(servers []record.ServerID) bool {
		return roster.CanFound(p.Members, roster.Without(all, r.withWitnesses(p, servers)...))
	}
	f.send = func(ctx context.Context, to record.ServerID, batch []byte) error {
		step := batchStep.On(p.Name, p.ID)
		if !isLast(batch) {
			step = step.Within(batchTimeouts * r.server.Host().PeerTimeout)
		}
		_, err := step.Call(ctx, r.server.Relay, to, batch)
		return err
	}
	f.detour = func(servers []record.ServerID, number uint64, batch []byte) []record.ServerID {
		return r.detour(ctx, r.v, servers, number, batch)
	}
	f.linkWait = func() (wait time.Duration) {
		f.mu.Lock()
		servers := f.servers
		f.mu.Unlock()
		for _, id := range servers {
			wait = max(wait, r.server.Host().Links.Wait(id))
		}
		return wait
	}
	return f
}

// beginStagingImages has each server of f begin a staging image, or continue one from an earlier run. It drops the
// servers that fail from f.
func (r *restoration) beginStagingImages(ctx context.Context, p *populate.Partial, f *feed) error {
	found := map[record.ServerID]staging.Progress{}
	for _, a := range progressStep.On(p.Name, p.ID).Within(progressWait).All(ctx, r.server.Relay, f.servers, relay.None{}) {
		found[a.From] = a.Answer
	}
	kept, mark := resumption(&r.job, f.servers, found, r.plan.StepsOf)
	start := staging.Start{SizeBytes: r.report.VolumeBytes, DataBytes: r.dataBytes(ctx)}
	r.report.Resumed = f.enough(kept) && r.plan.Resume(mark)
	if r.report.Resumed {
		f.servers, start.Note = kept, r.stagingNote()
	} else {
		f.holds = func(p []byte, off int64) bool { return r.server.Storage().StagingImages().Holds(ctx, f.spec, p, off) }
	}
	// All restores ask in the same order, so that two of them cannot each take the last space of a different server.
	for _, id := range slices.SortedFunc(slices.Values(f.servers), record.ServerID.Compare) {
		if r.report.Resumed {
			start.Keep = found[id].Volume
		}
		_, err := beginStep.On(p.Name, p.ID).Within(batchTimeouts*r.server.Host().PeerTimeout).
			Call(ctx, r.server.Relay, id, beginRequest{Job: r.job.ID, Name: p.FinalName, Start: start})
		if populate.LacksSpace(err) && !r.ignoreSpace { // without a staging image, a resync would fill that server's disk
			return err
		}
		f.note(id, err)
	}
	_, err := f.left()
	return err
}

// stagingNote is stored with a staging image. It says which state is being restored and how far the restore has come,
// so that a later run can resume.
type stagingNote struct {
	At   string `json:"at"`
	Seq  uint64 `json:"seq"`
	Mark string `json:"mark"`
}

func (r *restoration) stagingNote() string {
	text, _ := json.Marshal(stagingNote{r.job.At, r.job.Seq, r.plan.Mark()}) // cannot fail for strings and a number
	return string(text)
}

// resumption returns the servers whose staging images job j can continue, and the progress mark of the image that lags
// most. stepsOf is restore.Plan.StepsOf.
func resumption(j *populate.Job, servers []record.ServerID, found map[record.ServerID]staging.Progress, stepsOf func(string) int) (kept []record.ServerID, mark string) {
	for _, id := range servers {
		var n stagingNote
		if json.Unmarshal([]byte(found[id].Note), &n) != nil || !mayContinue(j, n.At, n.Seq) || stepsOf(n.Mark) == 0 {
			continue
		}
		kept = append(kept, id)
		if mark == "" || stepsOf(n.Mark) < stepsOf(mark) {
			mark = n.Mark
		}
	}
	return kept, mark
}

// feedAll replays the archive into the staging images, and returns the servers whose images are complete afterwards.
func (r *restoration) feedAll(ctx context.Context, f *feed) ([]record.ServerID, error) {
	r.plan.Gate = r.v.Share.Populate.Stage()
	noted := time.Now()
	err := r.read(ctx, r.destination(f.put), func() {
		if time.Since(noted) >= noteEveryMin {
			_ = f.flush(r.stagingNote(), false) // an error is ignored here, because the next batch fails with the same error
			noted = time.Now()
		}
	})
	if err == nil {
		err = f.flush(r.stagingNote(), true)
	}
	servers, last := f.wait()
	return servers, cmp.Or(err, last)
}

// restoredFromStagingImages fills in r from the roster settings of a volume that was restored from staging images.
func restoredFromStagingImages(settings roster.Settings, r *client.Restored) {
	if o := archive.ParseOrigin(settings.Get(roster.KeyContinues)); o != nil {
		r.To, _ = url.QueryUnescape(settings.Get(roster.KeyRestoredAt)) // "" if it is malformed
		r.SourceUUID = o.Volume.String()
		r.Number = uint64(o.Number)
		r.Done = true
	}
}
