package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the master, before it makes a server a member, or a witness a copy. Does: asks that server to add the
// volume, empty, or to test that it can open an image. Goes to: add.go on that server.

// Invite asks a peer to add a volume so that it can become a member. If it never becomes one, it drops the
// volume again. A witness that is to hold data must be able to open an image.
func (l *Volumes) Invite(ctx context.Context, v Volume, id record.ServerID, role roster.Role, byOperator bool) error {
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	e := v.Entry()
	e.Placement.Tags = status.Config.Tags // the new member chooses its disk by these tags
	if !l.isPinned(&e) {
		e.Image = "" // omit the path, which after a rename points into this server's data directory
	}
	if m, _ := status.Config.Member(id); m.Role == roster.Witness && role != roster.Witness {
		sized := e
		sized.Size = max(status.Size, status.Config.Size)
		if err := l.checkWitness(ctx, sized, id, byOperator); err != nil {
			return err
		}
	}
	return l.invite(ctx, e, &status.Config.Roster, id, role)
}

// CheckOverwrite returns an error if a new copy on server id would, or might, overwrite data at the path that the option
// image names.
func (l *Volumes) CheckOverwrite(ctx context.Context, v Volume, id record.ServerID) error {
	e := v.Entry()
	if e.FromSection || !l.isPinned(&e) { // a [[volume]] section names the path for its own server alone
		return nil
	}
	status, err := v.StatusSoon(ctx)
	if m, member := status.Config.Member(id); err != nil || member && m.Role != roster.Witness {
		return err
	}
	e.Size = max(status.Size, status.Config.Size)
	why, err := imagePart.Call(ctx, l.Relay, id, command{subject: subject{e}})
	switch {
	case err != nil:
		err = fmt.Errorf("%w: server %s cannot say whether %s holds data there (%v); start that server", ErrInUse, id, e.Image, err)
		return fault.Because(client.CauseUnavailable, fault.WithFlagAdvice(err, "or, to overwrite whatever it holds, add --accept-loss"))
	case why != "":
		return fmt.Errorf("%w: server %s cannot hold a copy: %s", ErrInUse, id, why)
	}
	return nil
}

// isPinned reports whether the volume's image is at a path that the operator has named.
func (l *Volumes) isPinned(e *datadir.Entry) bool {
	return filepath.Dir(e.Path(l.Data)) != filepath.Dir(datadir.ImageFile(l.Data, ""))
}

// invite asks server id to add the volume. It skips a server that has a [[volume]] section for the volume, and a server
// that is down, which adds the volume when it returns (see Rejoin).
func (l *Volumes) invite(ctx context.Context, e datadir.Entry, now *roster.Roster, id record.ServerID, role roster.Role) error {
	if !l.answers(id) {
		return nil
	}
	if e.FromSection {
		if a, err := findPart.Call(ctx, l.Relay, id, named(e.Name, record.VolumeID{})); err != nil || a.Has || l.Directory.Sees(id).Plain {
			return nil
		}
	}
	if own, ok := l.Entry(e.UUID); ok {
		e.Change = own.Change
	}
	setMembers(&e, now)
	for _, list := range []*[]record.ServerID{&e.Servers, &e.Witnesses, &e.Async} {
		*list = roster.Without(*list, id)
	}
	addServer(&e, id, role)
	if a, err := hasPart.Call(ctx, l.Relay, id, subject{e}); err != nil || a.Has {
		return err
	}
	_, err := addPart.Call(ctx, l.Relay, id, createRequest{subject: subject{e}}) // the server adds the volume, empty, and starts it
	return err
}

// checkWitness returns an error if a witness could not open an image of e's size. With byOperator, an existing image
// may be overwritten, and a witness that cannot be asked passes.
func (l *Volumes) checkWitness(ctx context.Context, e datadir.Entry, id record.ServerID, byOperator bool) error {
	why, err := imagePart.Call(ctx, l.Relay, id, command{subject: subject{e}, Force: byOperator})
	switch {
	case why != "":
		return fmt.Errorf("%w: the witness %s cannot hold a copy: %s", ErrInUse, id, why)
	case byOperator && !errors.Is(err, context.DeadlineExceeded):
		return nil // the witness is down, or its link lacks TLS
	}
	return err
}

// tryImage runs for checkWitness and CheckOverwrite. It returns why this server could not open an image, or "".
func (l *Volumes) tryImage(ctx context.Context, q command) (why string, err error) {
	done, err := l.lockNames(ctx, "~trial") // run one trial at a time; no volume can have this name
	if err != nil {
		return "", err
	}
	defer done()
	if err := l.Server.TryImage(&q.Entry, q.Force); err != nil {
		return err.Error(), nil
	}
	return "", nil
}
