package volume

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: conn_open.go, doors, and the command `volume admit`. Does: keeps a barred client from writing, lifts its
// bar, and notes arrivals. Package writers explains bars and arrivals. Goes to: the daemon, which tells the client.

// BarredError refuses a client without a token that a takeover or a command has disconnected. If Identity is
// writers.Anybody, it refuses a client that a removal may have disconnected.
type BarredError struct{ Volume, Identity string }

func (e *BarredError) Error() string {
	if e.Identity == writers.Anybody {
		return fmt.Sprintf("this client may be one of the previous volume of this name, whose servers did not answer when it was removed; stop all VMs of that volume, then type: %v",
			finding.Run("volume admit", e.Volume, writers.Anybody))
	}
	return fmt.Sprintf("client %q is barred, because a takeover or --disconnect has cut it off; stop its old VM or device, then connect with a new token=, or type: blockrepl volume admit %s '%s'",
		e.Identity, e.Volume, strings.ReplaceAll(e.Identity, "'", `'\''`))
}

// overridesBar reports whether somebody has asked anew for the client's takeover, because the client never reconnects by
// itself.
func (info *ClientInfo) overridesBar() bool { return info.Takeover && !info.Resends }

// isBarred reports whether a bar applies to the client. It runs in the loop.
func (v *Volume) isBarred(info *ClientInfo) bool {
	switch {
	case info.ReadOnly || info.StaleOK || info.overridesBar():
		return false
	case v.barsAnybody(info):
		return true
	case info.Token != 0:
		return false
	}
	return v.rep.IsBarred(info.Identity) || info.Inherited.Barred && new(v.rep.ClientMap()).InheritsBar(info.Identity, info.Inherited)
}

// barsAnybody reports whether the client may be one of a previous volume whose clients are unknown. It runs in the loop.
func (v *Volume) barsAnybody(info *ClientInfo) bool {
	return info.Inherited.Unknown && new(v.rep.ClientMap()).BarsAnybody(info.Inherited)
}

// checkBar returns a BarredError for a barred client. A client without a name may still connect read-only, because all
// programs on its host share its identity.
func (v *Volume) checkBar(ctx context.Context, info *ClientInfo) error {
	if info.ReadOnly || info.StaleOK {
		return nil
	}
	barred, err := askLoop(ctx, v, func() *BarredError {
		switch {
		case !v.isBarred(info):
			return nil
		case v.barsAnybody(info):
			return &BarredError{Volume: v.Name(), Identity: writers.Anybody}
		}
		return &BarredError{Volume: v.Name(), Identity: info.Identity}
	})
	if err != nil || barred == nil || v.Standby().IsStandby() {
		return err
	}
	v.logLimited(slog.LevelWarn, "a barred client may not write", "addr", info.Addr, "err", barred)
	if info.Unnamed && !info.Takeover {
		return nil
	}
	return barred
}

// Admit lifts the bar on a client. It returns whether the client was barred, and its highest token.
func (v *Volume) Admit(ctx context.Context, identity string, inherited writers.Inheritance, dryRun bool) (barred bool, token uint64, err error) {
	if _, err := v.Confirm(ctx); err != nil {
		return false, 0, err
	}
	clients, err := v.ClientMap(ctx)
	bars := &writers.Bars{Admit: identity}
	if clients.InheritsBar(identity, inherited) {
		bars.Lift = identity
	}
	barred = clients.IsBarred(identity) || bars.Lift != ""
	// Commit the mark even if the client is not barred here, because a server that ran release 0.5.0 at the time of a
	// takeover lacks the bar that the other servers have.
	if err == nil && !dryRun && (barred || clients.Rival(identity, true).Gen != 0) {
		err = v.CommitChecked(ctx, bars.Mark(), nil)
	}
	return barred, max(clients.HighestToken(identity), inherited.Lowest), err
}

// Arrive commits the arrival of a client whose connection was opened at h, unless the client map knows of the client
// and its view.
func (v *Volume) Arrive(ctx context.Context, info ClientInfo, h writers.Handshake, view record.Seq) error {
	a := info.arrival(h)
	a.View = view
	clients, err := v.ClientMap(ctx)
	if err != nil || clients.Knows(*a) {
		return err
	}
	return v.CommitPromptly(ctx, (&writers.Bars{Arrives: a}).Mark())
}

// Depart undoes Arrive, also for the earlier connections with the same token.
func (v *Volume) Depart(ctx context.Context, info ClientInfo, h writers.Handshake) error {
	clients, err := v.currentClientMap(ctx, true)
	if err != nil {
		return err
	}
	for _, a := range clients.ArrivalsUpTo(*info.arrival(h)) {
		if err := v.CommitPromptly(ctx, (&writers.Bars{Departs: &a}).Mark()); err != nil {
			return err
		}
	}
	return nil
}

func (info *ClientInfo) arrival(h writers.Handshake) *writers.Arrival {
	return &writers.Arrival{Identity: writers.Identity(info.Identity), Token: info.Token, Handshake: h, Successor: info.Successor}
}
