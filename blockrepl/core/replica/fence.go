package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client with a fixed export name, such as QEMU, that connects or attaches; Resolve. Does: answers from
// the client map whether the client is barred or a later connection has overtaken it, and bars the clients that lose a
// split brain. Goes to: package volume, which refuses such a client.

// seenHandshake is the newest handshake in the client map, and the time at which this server first saw it.
type seenHandshake struct {
	writers.Handshake
	at Time
}

// SetHandshake sets the handshake that the connection's attach record will carry.
func (r *Replica) SetHandshake(conn uint64, h writers.Handshake) {
	if a := r.attachmentOf(conn); a != nil {
		a.handshake = h
	}
}

// SetView sets the view that the connection's attach record will carry.
func (r *Replica) SetView(conn uint64, view record.Seq) {
	if a := r.attachmentOf(conn); a != nil {
		a.view = view
	}
}

// Overtaken reports whether a connection that was opened after h has attached; see writers.ClientMap.Overtaken.
func (r *Replica) Overtaken(c writers.Tenure, h writers.Handshake) bool {
	c.Identity = writers.Identity(c.Identity)
	return r.clientMaps.Numbered.Overtaken(c, h, r.hard.State.Shared)
}

// HandshakeSeenAfter returns the handshake of the newest attachment that competes with identity, unless this server knew
// of that handshake at the time since.
func (r *Replica) HandshakeSeenAfter(identity string, since, now Time) writers.Handshake {
	r.watchHandshakes(now) // a restart or a resync replaces the client map without a change
	if r.seenHandshake.at <= since {
		return writers.Handshake{}
	}
	return r.clientMaps.Numbered.LastHandshake(writers.Identity(identity), r.hard.State.Shared)
}

func (r *Replica) watchHandshakes(now Time) {
	if h := r.clientMaps.Numbered.LastHandshake("", false); h != r.seenHandshake.Handshake {
		r.seenHandshake = seenHandshake{h, now}
	}
}

// IsBarred reports whether the client identity may write only with a token.
func (r *Replica) IsBarred(identity string) bool {
	return r.clientMaps.Numbered.IsBarred(writers.Identity(identity))
}

// losers holds the bars of a Resolve command until the epoch that the command has begun can number them.
type losers struct {
	bars  *writers.Bars
	epoch record.Epoch
}

// barsOfOtherSide returns the bars for clients on the other side of a split brain, or nil. They also outdate the tokens
// that the clients have used there.
func (r *Replica) barsOfOtherSide(identities []string) *writers.Bars {
	bars := writers.BarsFor(identities)
	if bars == nil {
		return nil
	}
	for i := range bars.Add {
		bar := &bars.Add[i]
		for _, p := range r.peers {
			if p.split && p.clients != nil && p.clients.HighestToken(bar.Identity) != 0 {
				bar.Token = max(bar.Token, p.clients.HighestToken(bar.Identity)+1)
			}
		}
	}
	return bars
}

// numberBars appends the bars of a Resolve command, ahead of every client's record in the new epoch.
func (r *Replica) numberBars() {
	if l := r.losers; l.bars != nil && l.epoch == r.epoch() {
		b := l.bars.Mark()
		r.number(r.mark(writers.MarkPayload{Detach: true, Command: &b}, nil, 0).Rec)
	}
	r.losers = losers{}
}
