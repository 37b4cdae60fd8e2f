package door

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a server that restarts. Does: saves a Disk, and reopens it in the next process. That is a failover like
// any other, so the package's rules hold across the restart. Goes to: failover.go.

const stateVersion = 1

// State is what the next process needs to reopen a Disk after a restart of this server.
type State struct {
	Version int
	Request Request
	Trail   volume.Trail
	Layout  Layout
}

var (
	_ nbd.Suspender = (*Disk)(nil)
	_ nbd.Hurrier   = (*Disk)(nil)
)

// Suspendable implements nbd.Suspender. Only a client that cannot fail over to another server is suspended.
func (d *Disk) Suspendable() bool {
	return d.patient && (d.request.Export.Token == 0 || d.request.Reconnects())
}

// Hurry implements nbd.Hurrier. It asks the member to exempt this client's requests from the volume's rate limits. It
// uses a new tunnel, because the member may not be reading from the client's tunnel. An idle Disk asks too, because its
// connection may be in the middle of reading a write.
func (d *Disk) Hurry(ctx context.Context) {
	route := d.upstream.Load().route
	r := d.request
	r.Route = route.id
	// The error is ignored, because the requests may end in time anyway.
	_, _ = d.door.Query(ctx, &r, Layout{Copies: []record.ServerID{route.member}}, AskHurry)
}

// State encodes what the next process needs to reopen the Disk after a restart of this server. It implements
// nbd.Suspender.
func (d *Disk) State() []byte {
	trail, layout := d.group.current()
	text, err := json.Marshal(State{stateVersion, d.request, trail, layout})
	if err != nil {
		panic(fmt.Sprintf("blockrepl: bug: encode the state of a door's client: %v", err))
	}
	return text
}

// ParseState decodes the result of Disk.State.
func ParseState(text []byte) (s State, err error) {
	if err = json.Unmarshal(text, &s); err != nil {
		return s, fmt.Errorf("read the state of a client: %w", err)
	}
	if s.Version != stateVersion || s.Request.ID.IsZero() {
		return s, fmt.Errorf("read the state of a client: version %d, volume %v; want version %d", s.Version, s.Request.ID, stateVersion)
	}
	return s, nil
}

// Resume reopens a suspended Disk. It waits for a member for as long as the volume exists.
func (d *Door) Resume(ctx context.Context, s *State, c Client, origin Origin) (*Disk, error) {
	disk := d.newDisk(ctx, s.Request, c, true, origin.on(&s.Layout))
	d.join(disk, s.Layout, s.Trail)
	l, err := disk.reconnect()
	if err != nil {
		disk.Close()
		return nil, err
	}
	if disk.group.hasAttached() {
		_ = disk.takeName(ctx, true) // never fails for a takeover
	}
	disk.start(l)
	disk.stayAttached()
	disk.announce()
	return disk, nil
}
