package nfs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

// stateHeading begins a share's gateway.State. The format's version and a newline follow, and then savedState as JSON.
const (
	stateHeading = "blockrepl-nfs "
	stateVersion = "1"
)

var errLedgerFull = errors.New("the share's list of clients is full")

// savedState is what the gateways of a share pass on to each other.
type savedState struct {
	Serial string `json:"serial"`
	// Formatting is set from the moment when the volume was found to be all zeroes until its file system is complete. No
	// client has used the volume in between.
	Formatting bool `json:"formatting,omitempty"`
	// Clients may reclaim their opens and locks after a takeover.
	Clients []savedClient `json:"clients,omitempty"`
}

type savedClient struct {
	Name    []byte     `json:"name"` // which the client has chosen
	Address netip.Addr `json:"address,omitzero"`
}

// ledger keeps the list of clients by the rules of RFC 8881, section 8.4.3. A client is stored before it gets any lock. It is
// removed before another client can get one of its locks: when it expires, or when it has missed a grace period. A grace
// period that a second takeover cuts short removes nobody.
type ledger struct {
	state gateway.State

	// changing is held from reading saved until the changed state is stored. Readers need only mu.
	changing sync.Mutex

	mu         sync.Mutex
	saved      savedState      // Invariant: it is stored, and its slices are never changed
	awaited    map[string]bool // the names of the clients that have not reclaimed yet; nil before the grace period
	graceEnded bool
}

func loadLedger(ctx context.Context, log *slog.Logger, state gateway.State, serial string) (*ledger, error) {
	data, err := state.Load(ctx)
	if err != nil {
		return nil, fmt.Errorf("load the share's list of clients: %w", err)
	}
	saved, err := decodeState(data)
	if err != nil {
		// Refusing would leave the share unserved for ever. A client that is not on the list learns that its locks are lost.
		log.Error("the share's list of clients is unreadable, so they lose their locks", "err", err)
	}
	if saved.Serial != serial {
		saved = savedState{Serial: serial}
	}
	return &ledger{state: state, saved: saved}, nil
}

// decodeState returns an empty state for the bytes of an earlier share of another kind.
func decodeState(data []byte) (savedState, error) {
	rest, ok := bytes.CutPrefix(data, []byte(stateHeading))
	if !ok {
		return savedState{}, nil
	}
	version, body, _ := bytes.Cut(rest, []byte("\n"))
	if string(version) != stateVersion {
		return savedState{}, fmt.Errorf("its format is %.10q, and this release reads %s", version, stateVersion)
	}
	var saved savedState
	if err := json.Unmarshal(body, &saved); err != nil {
		return savedState{}, err
	}
	for _, c := range saved.Clients {
		if len(c.Name) == 0 || len(c.Name) > nameBytesMax {
			return savedState{}, fmt.Errorf("a client's name has %d bytes", len(c.Name))
		}
	}
	return saved, nil
}

func encodeState(saved savedState) ([]byte, error) {
	body, err := json.Marshal(saved)
	return fmt.Appendf(nil, "%s%s\n%s\n", stateHeading, stateVersion, body), err
}

func (l *ledger) current() savedState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.saved
}

// change lets edit change a copy of the state, and stores that copy if it differs.
func (l *ledger) change(ctx context.Context, edit func(*savedState)) error {
	l.changing.Lock()
	defer l.changing.Unlock()
	before := l.current()
	after := before
	after.Clients = slices.Clone(before.Clients)
	edit(&after)
	same := func(a, b savedClient) bool { return bytes.Equal(a.Name, b.Name) && a.Address == b.Address }
	if after.Formatting == before.Formatting && slices.EqualFunc(after.Clients, before.Clients, same) {
		return nil
	}
	data, err := encodeState(after)
	if err != nil {
		return err
	}
	if len(data) > gateway.StateBytesMax {
		return errLedgerFull
	}
	if err := l.state.Store(ctx, data); err != nil {
		return fmt.Errorf("store the share's list of clients: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.saved = after
	return nil
}

func (l *ledger) setFormatting(ctx context.Context, formatting bool) error {
	return l.change(ctx, func(s *savedState) { s.Formatting = formatting })
}

// beginGrace returns the names of the clients that may reclaim.
func (l *ledger) beginGrace() (names [][]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.awaited = map[string]bool{}
	for _, c := range l.saved.Clients {
		l.awaited[string(c.Name)] = true
		names = append(names, c.Name)
	}
	return names
}

func (l *ledger) hasBegunGrace() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.awaited != nil
}

// missing returns the clients that have not reclaimed yet, and whether the grace period still lasts.
func (l *ledger) missing() (clients []savedClient, inGrace bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.saved.Clients {
		if l.awaited[string(c.Name)] {
			clients = append(clients, c)
		}
	}
	return clients, !l.graceEnded
}

// add records a client that is new or has finished reclaiming. It calls findAddress only for a new client.
func (l *ledger) add(ctx context.Context, name []byte, findAddress func() netip.Addr) error {
	l.mu.Lock()
	delete(l.awaited, string(name))
	l.mu.Unlock()
	return l.change(ctx, func(s *savedState) {
		if !slices.ContainsFunc(s.Clients, func(c savedClient) bool { return bytes.Equal(c.Name, name) }) {
			s.Clients = append(s.Clients, savedClient{Name: bytes.Clone(name), Address: findAddress()})
		}
	})
}

func (l *ledger) remove(ctx context.Context, name []byte) error {
	return l.removeAll(ctx, map[string]bool{string(name): true})
}

func (l *ledger) removeAll(ctx context.Context, names map[string]bool) error {
	return l.change(ctx, func(s *savedState) {
		s.Clients = slices.DeleteFunc(s.Clients, func(c savedClient) bool { return names[string(c.Name)] })
	})
}

// endGrace removes the clients that have not reclaimed.
func (l *ledger) endGrace(ctx context.Context) error {
	late := map[string]bool{}
	clients, _ := l.missing()
	for _, c := range clients {
		late[string(c.Name)] = true
	}
	if err := l.removeAll(ctx, late); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.awaited)
	l.graceEnded = true
	return nil
}

// forget removes clients to which nfsd has granted nothing. It keeps those that are still awaited, because they may have
// locks from the gateway before.
func (l *ledger) forget(ctx context.Context, names map[string]bool) error {
	if !l.hasBegunGrace() {
		return nil
	}
	awaited, _ := l.missing()
	for _, c := range awaited {
		delete(names, string(c.Name))
	}
	return l.removeAll(ctx, names)
}

// updateAddresses follows clients that have returned from another address.
func (l *ledger) updateAddresses(ctx context.Context, clients []nfsdClient) error {
	addresses := map[string]netip.Addr{}
	for _, c := range clients {
		if c.confirmed {
			addresses[string(c.name)] = c.address
		}
	}
	err := l.change(ctx, func(s *savedState) {
		for i, c := range s.Clients {
			if address, ok := addresses[string(c.Name)]; ok {
				s.Clients[i].Address = address
			}
		}
	})
	if errors.Is(err, errLedgerFull) {
		return nil // an old address can only make the next grace period shorter for that client
	}
	return err
}
