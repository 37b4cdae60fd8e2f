package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server that coordinates a command. Does: runs one part of the command, a remote call, on this server.
// Goes to: the other files of this package, and the reply.

// The remote calls (parts) of which commands consist. serveParts names the function behind each.
var (
	checkPart    = part[createRequest, relay.None]("check") // could the volume be added?
	addPart      = part[createRequest, relay.None]("add")   // add the new volume
	awaitPart    = part[createRequest, relay.None]("await") // answer when clients can use the new volume
	withdrawPart = part[subject, bool]("withdraw")          // abort the volume's creation; true: it has already committed
	hasPart      = part[subject, hasReply]("has")           // does the server have the volume?
	imagePart    = part[command, string]("image")           // why could the witness not open an image?
	unusedPart   = part[subject, relay.None]("unused")      // refuse while clients are attached
	renamePart   = part[command, decision]("rename")        // run a rename, on the volume's master
	removePart   = part[command, decision]("remove")        // run a removal, on the volume's master
	removedPart  = part[subject, bool]("removed")           // is the volume removed, after the running command?
	followPart   = part[listedEntry, relay.None]("follow")  // apply the volume's directory entry to the local copy
	namePart     = part[command, relay.None]("name")        // refuse if another volume has the name To
	usesPart     = part[subject, []string]("uses")          // by which old names are clients attached?
	stayersPart  = part[subject, []writers.Bar]("stayers")  // which clients with a fixed export name may write here?
	rosterPart   = part[subject, roster.Roster]("roster")   // what is the volume's last roster?
	discardPart  = part[subject, relay.None]("discard")     // delete a removed volume for good
	findPart     = part[subject, findReply]("find")         // is there a volume of this name or id, living or removed?
)

// request is implemented by the request type of every remote call in this package.
type request interface{ volume() *datadir.Entry }

func part[Request request, Answer any](name string) relay.Route[Request, Answer] {
	// Only "find" works over links without TLS, because a server needs it to confirm a name with the volume's master
	// (rule N3).
	return relay.Route[Request, Answer]{Path: "/peer/lifecycle-" + name, Plain: name == "find"}
}

// subject identifies the volume that a remote call is about.
type subject struct {
	Entry datadir.Entry `json:"entry"`
}

func (s subject) volume() *datadir.Entry { return &s.Entry }

func named(name string, id record.VolumeID) subject {
	return subject{datadir.Entry{Name: name, UUID: id}}
}

// createRequest is the request of the remote calls that create a volume. It carries Absent and Template separately,
// because the entry's JSON omits them.
type createRequest struct {
	subject
	Force    bool             `json:"force,omitempty"`
	Absent   []roster.Server  `json:"absent,omitempty"`
	Template datadir.Template `json:"template,omitzero"`
}

func (q createRequest) volume() *datadir.Entry {
	q.Entry.Absent = q.Absent
	q.Entry.Template = q.Template
	return &q.Entry
}

// command is the request of the remote calls that carry the operator's options, as for a rename or a removal.
type command struct {
	subject
	Force  bool   `json:"force,omitempty"`
	To     string `json:"to,omitempty"`     // the volume's new name
	Passed bool   `json:"passed,omitempty"` // the sender has forwarded the command to the master, so it is not forwarded again
	// Skip names the checks that a removal skips if it does not skip all of them, as Force does.
	Skip Override `json:"skip,omitzero"`
	// KeepShares is that of client.RenameRequest.
	KeepShares bool `json:"keep_shares,omitempty"`
}

// listedEntry carries the volume's entry in the directory.
type listedEntry struct {
	subject
	Listing *directory.Volume `json:"listing,omitempty"`
}

// hasReply is the answer to hasPart: whether the server has the volume, and its catalog entry.
type hasReply struct {
	Has   bool           `json:"has,omitempty"`
	Entry *datadir.Entry `json:"entry,omitempty"`
}

// decision is the master's answer to a rename or a removal.
type decision struct {
	Kept    bool              `json:"removed,omitempty"` // the removed volume can be restored
	Entries []directory.Entry `json:"entries,omitempty"` // the volume's updated directory entry
}

func (l *Volumes) serveParts() {
	serve(l, checkPart, withoutAnswer(l.check))
	serve(l, addPart, withoutAnswer(func(ctx context.Context, q createRequest) error {
		l.noteInvitation(q.Entry.UUID)
		return l.add(ctx, *q.volume(), false)
	}))
	serve(l, awaitPart, withoutAnswer(l.awaitBirth))
	serve(l, withdrawPart, func(ctx context.Context, q subject) (bool, error) { return l.withdraw(ctx, &q.Entry) })
	serve(l, hasPart, l.answerHas)
	serve(l, imagePart, l.tryImage)
	serve(l, unusedPart, withoutAnswer(l.checkUnused))
	serve(l, renamePart, func(ctx context.Context, q command) (decision, error) { return l.decided(q, false, l.rename(ctx, q)) })
	serve(l, removePart, func(ctx context.Context, q command) (decision, error) {
		kept, err := l.remove(ctx, q)
		return l.decided(q, kept, err)
	})
	serve(l, removedPart, l.answerRemoved)
	serve(l, followPart, withoutAnswer(l.followListing))
	serve(l, namePart, withoutAnswer(l.checkName))
	serve(l, usesPart, l.usedNames)
	serve(l, stayersPart, l.answerStayers)
	serve(l, rosterPart, l.keptRoster)
	serve(l, discardPart, withoutAnswer(func(ctx context.Context, q subject) error { return l.discardHere(ctx, &q.Entry) }))
	findPart.Serve(l.Relay, func(ctx context.Context, q subject) (findReply, error) {
		return l.answerFind(ctx, q.Entry.Name, q.Entry.UUID), nil
	})
}

// serve registers f as the handler of a remote call. It rejects a request without the volume's uuid, and adds this
// server's id to errors.
func serve[Request request, Answer any](l *Volumes, rt relay.Route[Request, Answer], f func(context.Context, Request) (Answer, error)) {
	rt.Serve(l.Relay, func(ctx context.Context, q Request) (a Answer, err error) {
		if e := q.volume(); e.UUID.IsZero() {
			err = fmt.Errorf("%w: volume %q has no uuid", ErrBadRequest, e.Name)
		} else {
			a, err = f(ctx, q)
		}
		if _, ok := errors.AsType[serverError](err); err != nil && !ok {
			err = Errorf("server %s: %w", l.ID, err)
		}
		return a, err
	})
}

// withoutAnswer adapts a function that returns only an error to the handler of a remote call.
func withoutAnswer[Request any](f func(context.Context, Request) error) func(context.Context, Request) (relay.None, error) {
	return func(ctx context.Context, q Request) (relay.None, error) { return relay.None{}, f(ctx, q) }
}

// serverError is an error whose text names the server that it is about.
type serverError struct{ error }

func (e serverError) Unwrap() error { return e.error }

// Errorf is fmt.Errorf for a text that already names this server, so that the handler of a remote call does not add the
// name again.
func Errorf(format string, args ...any) error { return serverError{fmt.Errorf(format, args...)} }

// check returns an error if this server could not add the volume.
func (l *Volumes) check(ctx context.Context, q createRequest) error {
	e := q.volume()
	l.clearLeftover(ctx, e.Name)
	if l.Server.Volume(e.Name) != nil {
		l.catchUp(ctx, e.Name)
	}
	err := l.Server.CheckSpace(e)
	if q.Force {
		err = nil
	}
	err = cmp.Or(checkDirectorySpace(l.Directory.Metadata().Len()), l.checkCatalogSpace(ctx, e), l.checkTeam(ctx, e), l.Server.AdmitNew(e), err)
	return cmp.Or(l.mayAdd(e, false), err)
}

// awaitBirth returns once clients can use a new volume. If a member is absent, it also stores in the catalog that the
// creation has committed.
func (l *Volumes) awaitBirth(ctx context.Context, q createRequest) error {
	if err := l.awaitUse(ctx, q.Entry.Name); err != nil || len(q.Absent) == 0 {
		return err
	}
	return l.keepBorn(ctx, q.Entry.UUID)
}

func (l *Volumes) answerHas(ctx context.Context, q subject) (hasReply, error) {
	err := l.keepBlank(ctx, q.Entry.UUID)
	own, ok := l.own(q.Entry.UUID)
	return hasReply{ok && !own.IsRemoved(), &own}, err
}

func (l *Volumes) checkUnused(ctx context.Context, q subject) error {
	v := l.Server.ByID(q.Entry.UUID)
	if v == nil {
		return nil
	}
	names := v.Clients()
	if st := v.State(); st.Roster.Master() == l.ID { // another member may have missed that a client has left
		stayers, err := v.Stayers(ctx)
		if err != nil {
			return fmt.Errorf("list the clients of volume %s: %w", q.Entry.Name, err)
		}
		for _, s := range stayers {
			names = append(names, s.Identity)
		}
	}
	return inUse(q.Entry.Name, names)
}

func (l *Volumes) followListing(ctx context.Context, q listedEntry) error {
	if err := l.Directory.Merge(l.ID, []directory.Entry{{Volume: q.Listing}}); err != nil {
		return err
	}
	return l.followFully(ctx, q.Entry.UUID, true)
}

func (l *Volumes) checkName(ctx context.Context, q command) error {
	if v := l.Server.Volume(q.To); v != nil && v.ID() != q.Entry.UUID {
		l.catchUp(ctx, q.To)
	}
	return l.Free(q.To, q.Entry.UUID)
}

func (l *Volumes) usedNames(_ context.Context, q subject) ([]string, error) {
	v := l.Server.ByID(q.Entry.UUID)
	return slices.DeleteFunc(slices.Clone(q.Entry.Also), func(name string) bool { return v == nil || !v.Uses(name) }), nil
}

// decided builds the master's reply to a rename or removal that another server has forwarded. It passes err on
// unchanged, because that is already worded for the operator.
func (l *Volumes) decided(q command, kept bool, err error) (decision, error) {
	if err != nil {
		return decision{}, serverError{err}
	}
	d, _ := l.listing(q.Entry.UUID)
	return decision{kept, []directory.Entry{d.Entry()}}, nil
}

// poll asks the linked peers among servers, and yields their answers as they arrive. It skips peers that fail or take
// longer than the peer timeout, so one hung server cannot hide the others.
func poll[Request, Answer any](ctx context.Context, l *Volumes, rt relay.Route[Request, Answer], servers []record.ServerID, q Request) iter.Seq2[record.ServerID, Answer] {
	servers = slices.DeleteFunc(slices.Clone(servers), func(id record.ServerID) bool { return id == l.ID || !l.answers(id) })
	return rt.Within(l.PeerTimeout).Each(ctx, l.Relay, servers, q)
}

// answers reports whether a server is this one or has a link.
func (l *Volumes) answers(id record.ServerID) bool { return l.Directory.Sees(id).Linked() }

// others returns the other servers of the cluster.
func (l *Volumes) others() []record.ServerID {
	return l.Directory.View().Where(func(s directory.Seen) bool { return !s.Self })
}

// serversOf returns the servers that a volume was created on.
func serversOf(e *datadir.Entry) []record.ServerID {
	return slices.Concat(e.Servers, e.Witnesses, e.Async)
}
