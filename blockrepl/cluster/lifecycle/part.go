package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server that coordinates a command. Does: runs one step of it on this server. Goes to: the
// other files of this package, and the reply.

// Request asks one server to run a step of a command that involves several.
type Request struct {
	Do    string        `json:"do"`
	Entry datadir.Entry `json:"entry"`
	Force bool          `json:"force,omitempty"`
	To    string        `json:"to,omitempty"` // another name for the volume
	// Absent and Template are those of a new volume's Entry. Servers of 0.2.0 reject them.
	Absent   []roster.Server  `json:"absent,omitempty"`
	Template datadir.Template `json:"template,omitzero"`
	// They reject these too. Passed is set if the sender takes the receiver for the master.
	Passed  bool         `json:"passed,omitempty"`
	Listing *core.Volume `json:"listing,omitempty"` // the volume's entry in the directory
}

// Values of Request.Do.
const (
	partCheck    = "check"    // could the volume be added?
	partAdd      = "add"      // add it
	partAwait    = "await"    // answer when clients can use it
	partWithdraw = "withdraw" // abort its creation, unless committed
	partHas      = "has"      // is it there?
	partImage    = "image"    // could the witness open an image?
	partUnused   = "unused"   // refuse while clients are attached
	partNotify   = "hear"     // it was removed, restored or renamed
	partRename   = "rename"   // decide its rename
	partRemove   = "remove"   // decide its removal
	partFollow   = "follow"   // apply its entry in the directory
	partName     = "name"     // refuse where another volume has the name
	partUses     = "uses"     // by which old names are clients attached?
	partDiscard  = "discard"  // delete a removed one for good
	partFind     = "find"     // is there one of this name, living or removed?
)

// Answer is the reply to a Request. Fields that do not apply to the request are zero. Only servers before 0.2.0
// place volumes by FreeBytes and Leads.
type Answer struct {
	FreeBytes int64          `json:"free_bytes,omitempty"` // where the image would be
	Leads     int            `json:"leads,omitempty"`      // volumes of which the server is master
	Born      bool           `json:"born,omitempty"`       // too late to withdraw
	Has       bool           `json:"has,omitempty"`
	Removed   bool           `json:"removed,omitempty"` // one that can be restored
	Taken     bool           `json:"taken,omitempty"`   // another volume or command here has the name
	Uses      []string       `json:"uses,omitempty"`    // old names
	Entry     *datadir.Entry `json:"entry,omitempty"`
	Stopped   bool           `json:"stopped,omitempty"`  // the volume with the uuid is here, but does not run
	Deleted   bool           `json:"deleted,omitempty"`  // it was removed while this server was a member
	NoImage   string         `json:"no_image,omitempty"` // why the witness could not open one
	Location  Location       `json:"location,omitzero"`
	Entries   []core.Entry   `json:"entries,omitempty"` // of the directory
	// Kept lists the restorable volumes of the name; see keptUnder.
	Kept []record.VolumeID `json:"kept,omitempty"`
}

// Part runs this server's step of a command that another server coordinates. The error names this server.
func (l *Volumes) Part(ctx context.Context, name string, q *Request) (Answer, error) {
	a, err := l.part(ctx, name, q)
	if _, named := errors.AsType[serverError](err); err != nil && !named {
		err = Errorf("server %s: %w", l.ID, err)
	}
	return a, err
}

// serverError is an error whose text names the server that it is about.
type serverError struct{ error }

func (e serverError) Unwrap() error { return e.error }

// Errorf is fmt.Errorf for a text that names this server, so that Part does not name it again.
func Errorf(format string, args ...any) error { return serverError{fmt.Errorf(format, args...)} }

func (l *Volumes) part(ctx context.Context, name string, q *Request) (a Answer, err error) {
	e := &q.Entry
	switch {
	case q.Do == partFind:
		return l.answerFind(ctx, name, e.UUID), nil
	case e.Name != name || e.UUID.IsZero():
		return a, fmt.Errorf("%w: part of volume %q for %q", ErrBadRequest, e.Name, name)
	}
	e.Absent, e.Template = q.Absent, q.Template
	switch q.Do {
	case partCheck:
		l.clearLeftover(ctx, name)
		if l.Server.Volume(name) != nil {
			l.catchUp(ctx, name)
		}
		a.Leads = l.Server.Leads()
		a.FreeBytes, err = l.Server.FreeSpace(e)
		if q.Force {
			err = nil
		}
		if l.Admit != nil {
			err = cmp.Or(l.Admit(ctx, e), err)
		}
		if why := l.mayAdd(e, false); why != nil {
			err = why
		}
	case partAdd:
		l.noteInvitation(e.UUID)
		err = l.add(ctx, *e, false)
	case partAwait:
		if err = l.awaitUse(ctx, name); err == nil && len(q.Absent) > 0 {
			err = l.keepBorn(ctx, e.UUID)
		}
	case partWithdraw:
		a.Born, err = l.withdraw(ctx, e)
	case partHas:
		err = l.keepBlank(ctx, e.UUID)
		own, ok := l.Entry(e.UUID)
		if v := l.Server.ByID(e.UUID); !ok && v != nil { // a table made it
			own, ok = v.Entry(), true
		}
		a.Has, a.Entry = ok && !own.IsRemoved(), &own
	case partImage:
		a.NoImage, err = l.tryImage(ctx, e, q.Force)
	case partUnused:
		if v := l.Server.ByID(e.UUID); v != nil {
			err = inUse(e.Name, v.Clients())
		}
	case partNotify:
		a, err = l.hear(ctx, e)
	case partDiscard:
		err = l.discardHere(ctx, e)
	case partRename, partRemove:
		a, err = l.decide(ctx, *q)
	case partFollow:
		if err = l.Directory.Merge(l.ID, []core.Entry{{Volume: q.Listing}}); err == nil {
			err = l.follow(ctx, e.UUID, true)
		}
	case partName:
		if v := l.Server.Volume(q.To); v != nil && v.ID() != e.UUID {
			l.catchUp(ctx, q.To)
		}
		if v := l.Server.Volume(q.To); !e.IsRemoved() || v == nil || !v.ID().IsZero() { // a table's unfinished volume yields to a restored one
			err = l.Free(q.To, e.UUID)
		}
	case partUses:
		if v := l.Server.ByID(e.UUID); v != nil {
			a.Uses = slices.DeleteFunc(slices.Clone(e.Also), func(name string) bool { return !v.Uses(name) })
		}
	default:
		err = fmt.Errorf("%w: this version does not know the part %q", ErrBadRequest, q.Do)
	}
	return a, err
}

// decide runs a command that another server has passed on. Its errors are worded for the operator already.
func (l *Volumes) decide(ctx context.Context, q Request) (a Answer, err error) {
	if q.Do == partRename {
		err = l.rename(ctx, q)
	} else {
		a.Removed, err = l.remove(ctx, q)
	}
	if err != nil {
		return a, serverError{err}
	}
	d, _ := l.listing(q.Entry.UUID)
	a.Entries = []core.Entry{d.Entry()}
	return a, nil
}

// ask runs a request on a server, which may be this one. The error names the server.
func (l *Volumes) ask(ctx context.Context, to record.ServerID, q Request) (Answer, error) {
	if to != l.ID {
		return l.Server.Ask(ctx, to, &q)
	}
	return l.Part(ctx, q.Entry.Name, &q)
}

// askAll asks several servers in parallel and joins their errors into one line.
func (l *Volumes) askAll(ctx context.Context, to []record.ServerID, q Request) ([]Answer, error) {
	answers, errs := make([]Answer, len(to)), make([]error, len(to))
	var all sync.WaitGroup
	for i, id := range to {
		all.Go(func() { answers[i], errs[i] = l.ask(ctx, id, q) })
	}
	all.Wait()
	return answers, inOneLine(errs)
}

// inOneLine joins errors, omitting duplicates.
func inOneLine(errs []error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	switch len(errs) {
	case 0:
		return nil
	case 1:
		return errs[0]
	}
	var texts []string
	for _, err := range errs {
		if !slices.Contains(texts, err.Error()) {
			texts = append(texts, err.Error())
		}
	}
	return errors.New(strings.Join(texts, "; "))
}

// without returns a copy of list without id.
func without(list []record.ServerID, id record.ServerID) []record.ServerID {
	return slices.DeleteFunc(slices.Clone(list), func(o record.ServerID) bool { return o == id })
}

// serversOf returns the servers that a volume was created on.
func serversOf(e *datadir.Entry) []record.ServerID {
	return slices.Concat(e.Servers, e.Witnesses, e.Async)
}
