package dirsync

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the servers' entries in the directory, and the state of the links. Does: joins them into a
// directory.View. Goes to: all code that must know which servers answer, vote or are doors (proxies), and which is the
// acting server.

// View returns the cluster's servers as this one sees them now. It does not block.
func (d *Directory) View() directory.View {
	t := d.Metadata()
	ids := append(slices.Clone(d.opt.Host.Others()), d.opt.ID)
	for _, s := range t.Servers() { // Host.Others may not list a server that has just joined
		if s.State != directory.Retired {
			ids = append(ids, s.ID)
		}
	}
	slices.SortFunc(ids, record.ServerID.Compare)
	var view directory.View
	for _, id := range slices.Compact(ids) {
		view = append(view, d.see(t, id))
	}
	return view
}

// Sees returns what this server knows of server id now: whether it is linked, votes, or is a door (proxy).
func (d *Directory) Sees(id record.ServerID) directory.Seen { return d.see(d.Metadata(), id) }

func (d *Directory) see(t *directory.Metadata, id record.ServerID) directory.Seen {
	if id == d.opt.ID {
		return directory.Seen{ID: id, Self: true, Votes: !d.opt.Door, Door: d.opt.Door, Upgraded: d.Upgraded()}
	}
	s, known := t.Server(id)
	link := d.opt.Host.Link(id)
	return directory.Seen{ID: id, Link: link, Votes: !known || s.Votes(), Door: s.Door, Behind: s.IsBehind(link)}
}

// Voters returns the servers that count toward a majority, this one included unless it is a door.
func (d *Directory) Voters() []record.ServerID {
	return d.View().Where(func(s directory.Seen) bool { return s.Votes })
}
