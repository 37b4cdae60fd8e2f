package peer

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/window"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A master asks the windows of its links before it gives a write a number. Package window has the rules.

// Admit reports whether the links to these servers have room for n bytes of a volume's records, and if so reserves it.
func (ls *Links) Admit(from *window.Sender, n int64, to []record.ServerID) bool {
	var windows [wire.MaxServers]*window.Window
	return ls.windows.Admit(from, n, ls.appendWindows(windows[:0], to)...)
}

// AwaitTurn wakes the sender once Admit will grant it n bytes. The sender then calls EndTurn.
func (ls *Links) AwaitTurn(from *window.Sender, n int64, to []record.ServerID) {
	ls.windows.Await(from, n, ls.appendWindows(nil, to)...)
}

// EndTurn gives back the room that a woken sender has not used.
func (ls *Links) EndTurn(from *window.Sender) { ls.windows.EndTurn(from) }

func (ls *Links) appendWindows(dst []*window.Window, servers []record.ServerID) []*window.Window {
	for _, id := range servers {
		if l := ls.To(id); l != nil {
			dst = append(dst, l.window)
		}
	}
	return dst
}

// Load returns what the link has lately carried to the peer, and whether it is full.
func (l *Link) Load() window.Load { return l.window.Load() }
