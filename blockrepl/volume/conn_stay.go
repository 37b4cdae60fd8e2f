package volume

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// Comes from: the door (proxy) of a client whose attachment outlasts its connections. Does: ends that attachment once
// the client has left, and lists those that remain. Goes to: the client map; writers/stay.go has the reason.

// Departure says that a client has left, and which attachment was its last.
type Departure struct {
	// Trail holds Gen, Lost, Unsure and Handshake. An attachment under the client's name and token is the client's too,
	// unless its connection was opened after Handshake.
	Trail  Trail
	Broken bool `json:",omitempty"` // the client did not disconnect cleanly
}

// errReleasing asks the caller of Release to ask again, if it needs to be sure.
var errReleasing = errors.New("the client's attachment is being ended")

// Release ends the attachment of a client that has left. It returns nil once the client is no longer attached.
func (v *Volume) Release(ctx context.Context, info ClientInfo, d Departure) error {
	t := &d.Trail
	if t.Gen != 0 && len(t.Lost) == 0 { // this needs no master now
		v.in.post(replica.Release{Gen: t.Gen, Broken: d.Broken})
		return nil
	}
	clients, err := v.currentClientMap(ctx, true)
	if err != nil {
		return err
	}
	e := clients.Rival(writers.Identity(info.Identity), true)
	own := e.Gen == t.Gen || t.owns(info.Identity, e)
	earlier := e.OwnToken() == info.Token && !clients.LastHandshake(e.Identity, true).After(t.Handshake)
	// A client map that has passed through release 0.6.0 does not say which attachments stay.
	stays := clients.Stays(e) || info.Reconnects && info.Token != 0
	if !e.Attached || !own && (!earlier || !stays) {
		return nil
	}
	v.in.post(replica.Release{Gen: e.Gen, Broken: d.Broken || !own}) // without a token, it may be a namesake's
	return errReleasing
}

// currentClientMap is like ClientMap, but first waits until this server is current. Unless sure is set, it waits for a
// master only as long as a new client does.
func (v *Volume) currentClientMap(ctx context.Context, sure bool) (writers.ClientMap, error) {
	c, err := v.connectSelf(ctx, ClientInfo{ReadOnly: true})
	if err != nil {
		return writers.ClientMap{}, err
	}
	defer c.Close()
	if sure && !c.settled {
		if _, err := c.SizeNow(ctx); err != nil {
			return writers.ClientMap{}, err
		}
	}
	return v.ClientMap(ctx)
}

// Tokens describes the tokens of one client identity.
type Tokens struct {
	Highest uint64 // with which a client has attached or arrived
	Holding uint64 // of the attachment that stays, or of the volume's keeper, or 0
	Barred  bool   // a client without a token may not write
	Shared  bool   `json:",omitempty"` // the volume is shared
	// Succeeds is set if the client may arrive as a successor, as it has asked to. Highest is then that of all identities.
	Succeeds bool `json:",omitempty"`
}

// Tokens returns what the volume's records say about the tokens of a client. It needs no master, because QEMU does not
// repeat its first opening, and a VM may start before the other hosts after a power cut.
func (v *Volume) Tokens(ctx context.Context, info ClientInfo) (*Tokens, error) {
	clients, err := v.currentClientMap(ctx, false)
	if err != nil {
		return nil, err
	}
	shared, err := v.isShared(ctx)
	if err != nil {
		return nil, err
	}
	identity := writers.Identity(info.Identity)
	t := &Tokens{Highest: max(clients.HighestToken(identity), info.Inherited.Lowest), Shared: shared,
		Barred: clients.IsBarred(identity) || clients.InheritsBar(identity, info.Inherited)}
	if e := clients.Rival(identity, true); clients.Stays(e) {
		t.Holding = e.OwnToken()
	}
	if keeper, found := clients.Keeper(); found && keeper.Identity == identity {
		t.Holding = keeper.Token
	}
	if info.Successor && !shared {
		t.Succeeds = true
		t.Highest = max(t.Highest, clients.HighestTokenOfAll())
	}
	return t, nil
}

func (v *Volume) isShared(ctx context.Context) (bool, error) {
	status, err := v.StatusSoon(ctx)
	return status.Config.Shared, err
}

// Stayers returns the clients that use the volume whether or not they are connected, as far as this server knows.
func (v *Volume) Stayers(ctx context.Context) ([]writers.Bar, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	clients, err := v.ClientMap(ctx)
	return clients.Stayers(), err
}

// Legacy returns the bars for the next volume of a name, of which this volume has inherited the given ones.
func (v *Volume) Legacy(ctx context.Context, inherited []writers.Bar) ([]writers.Bar, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	shared, err := v.isShared(ctx)
	if err != nil {
		return nil, err
	}
	clients, err := v.ClientMap(ctx)
	return clients.Legacy(inherited, shared), err
}

// ConnectedStayers returns the writable connections here of clients whose attachments outlast their connections, in the
// form of Stayers.
func (v *Volume) ConnectedStayers() (list []writers.Bar) {
	for _, c := range v.clients.list() {
		if c.info.Stays && !c.readOnly {
			list = append(list, writers.Bar{Identity: writers.Identity(c.info.Identity), Token: c.info.Token})
		}
	}
	return list
}

// noteQuiet lists those of stayers as quiet that are not connected.
func (u *Users) noteQuiet(stayers []writers.Bar) {
	for _, s := range stayers {
		if !slices.Contains(u.open, s.Identity) && !slices.Contains(u.quiet, s.Identity) {
			u.quiet = append(u.quiet, s.Identity)
		}
	}
}
