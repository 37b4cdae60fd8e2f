package lifecycle

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// Comes from: a volume that gives up names, by a removal or after a rename. Does: notes its bars in its directory
// entry. Goes to: the next volume of each name, which refuses those clients too.

// leaveBars adds to d the bars for the next volumes of the names: the given ones, and those of the volume's records.
func (l *Volumes) leaveBars(ctx context.Context, d *directory.Volume, names []string, given []writers.Bar) {
	t := l.Directory.Metadata()
	for _, name := range names {
		recorded, ok := l.legacy(ctx, d, t.InheritedBars(name, d.ID))
		if !ok {
			continue
		}
		var bars []writers.Bar
		for _, b := range slices.Concat(given, recorded) {
			if len(bars) < writers.LegacyMax && !slices.Contains(bars, b) {
				bars = append(bars, b)
			}
		}
		t.LeaveBars(d, name, bars)
	}
}

// legacy returns the bars of a volume's records. If no copy answers here, it returns the inherited ones, because such a
// volume must be removable too. It returns false if that volume is unfinished or removed, and so has no new clients.
func (l *Volumes) legacy(ctx context.Context, d *directory.Volume, inherited []writers.Bar) ([]writers.Bar, bool) {
	if v := l.Server.ByID(d.ID); v != nil {
		if bars, err := v.Legacy(ctx, inherited); err == nil {
			return bars, true
		}
	}
	return inherited, d.State == directory.Living
}

// cutOff returns the bars for the clients that a removal disconnects, and that the records here may lack. Without a
// master, the copies that are given up may have any client. A connected client may not have written yet.
func (l *Volumes) cutOff(ctx context.Context, d *directory.Volume, at *Location, skip Override) (bars []writers.Bar) {
	if d.State != directory.Living {
		return nil
	}
	if skip.Majority && !at.Leased {
		bars = append(bars, writers.Bar{Identity: writers.Anybody})
	}
	if !skip.Clients {
		return bars
	}
	for _, b := range l.connectedStayers(ctx, d) {
		if b.Token != 0 {
			b.Token++
		}
		bars = append(bars, b)
	}
	return bars
}

// hasQuietClient reports whether a client may use the volume without being connected to any member.
func (l *Volumes) hasQuietClient(ctx context.Context, v Volume, d *directory.Volume) bool {
	stayers, err := v.Stayers(ctx)
	if err != nil || len(stayers) == 0 {
		return err != nil
	}
	connected := l.connectedStayers(ctx, d)
	return slices.ContainsFunc(stayers, func(s writers.Bar) bool { return !slices.Contains(connected, s) })
}

// connectedStayers returns the Volume.ConnectedStayers of all members that answer.
func (l *Volumes) connectedStayers(ctx context.Context, d *directory.Volume) []writers.Bar {
	q := named(d.Name, d.ID)
	list, _ := l.answerStayers(ctx, q) // never fails
	for _, more := range poll(ctx, l, stayersPart, d.MemberIDs(), q) {
		list = append(list, more...)
	}
	return list
}

func (l *Volumes) answerStayers(_ context.Context, q subject) ([]writers.Bar, error) {
	if v := l.Server.ByID(q.Entry.UUID); v != nil {
		return v.ConnectedStayers(), nil
	}
	return nil, nil
}
