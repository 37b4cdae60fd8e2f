package door

import (
	"context"
	"fmt"
	"slices"
	"syscall"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client that has given no name. Does: keeps it from writing while another client of this door with the
// same default name does (rule D11). Goes to: a read-only offer, or a refused write.

// Origin is what the server knows about the program behind a connection.
type Origin struct {
	// Program tells the clients with one default name apart. It is "" for a client that has a name or a token of its own.
	Program string
	// Others, if not nil, returns the tokens of the other processes that have the volume open under that name.
	Others func() []uint64
	// Attached, if not nil, is called whenever the client has attached. It must not block.
	Attached func()
	// Closed, if not nil, is called when the connection has ended, and takes over the duty to release a client with
	// a token. left is set if the client has ended the connection.
	Closed func(left bool)
}

// on returns the origin for a volume. The programs with one default name write to a shared volume as one client, because
// each attachment of a name ends the previous one.
func (o Origin) on(l *Layout) Origin {
	if l.Shared {
		o.Program = ""
	}
	return o
}

type defaultName struct {
	volume   record.VolumeID
	identity string
}

var errNameInUse = fmt.Errorf("another program on the same host writes to the volume, and neither has a client= name: %w", syscall.EPERM)

func (d *Disk) defaultName() defaultName { return defaultName{d.request.ID, d.request.Identity} }

// needsName reports whether rule D11 applies to the client.
func (d *Disk) needsName() bool { return d.origin.Program != "" && !d.request.Export.ReadOnly }

// checkName returns errNameInUse if another client writes under the client's default name, even one that has no
// connection now.
func (d *Disk) checkName(ctx context.Context, l Layout) error {
	d.door.mu.Lock()
	taken := d.isNameTakenLocked()
	d.door.mu.Unlock()
	if taken {
		return errNameInUse
	}
	if d.origin.Others == nil || len(d.origin.Others()) == 0 {
		return nil
	}
	r := d.request
	r.Process = true
	a, err := d.door.Query(ctx, &r, l, AskInfo)
	if err == nil && a.Tokens != nil && slices.Contains(d.origin.Others(), a.Tokens.Holding) {
		return errNameInUse
	}
	return err
}

func (d *Disk) isNameTakenLocked() bool {
	g := d.door.users[d.defaultName()]
	return g != nil && g.key.program != d.origin.Program && g.isConnectedLocked()
}

// takeName makes the client the one that writes under its default name, just before it attaches for the first time.
func (d *Disk) takeName(ctx context.Context, takeover bool) error {
	if !d.needsName() {
		return nil
	}
	if !takeover {
		_, layout := d.group.current()
		if err := d.checkName(ctx, layout); err != nil {
			return err
		}
	}
	d.door.mu.Lock()
	defer d.door.mu.Unlock()
	if !takeover && d.isNameTakenLocked() { // another client has been faster
		return errNameInUse
	}
	d.door.users[d.defaultName()] = d.group
	return nil
}

// freeName undoes takeName.
func (d *Disk) freeName() {
	d.door.mu.Lock()
	defer d.door.mu.Unlock()
	if d.door.users[d.defaultName()] == d.group {
		delete(d.door.users, d.defaultName())
	}
}
