package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// retiredMax bounds the retired ids that the registry remembers. One that it has forgotten is found out again, at
// the price of a restart, if a node takes it.
const retiredMax = 1000

// registry holds the cluster's servers by id. The ConfigMap has each entry as JSON.
type registry map[string]entry

type entry struct {
	Node    string    `json:"node"`
	Addr    string    `json:"addr,omitempty"` // "" once another node has it
	Door    bool      `json:"door,omitempty"`
	Retired time.Time `json:"retired,omitzero"`
}

func (e entry) retired() bool { return !e.Retired.IsZero() }

// parseRegistry skips keys that hold no valid entry. A server whose entry is damaged registers again.
func parseRegistry(data map[string]string) registry {
	r := registry{}
	for id, text := range data {
		var e entry
		if validID(id) && json.Unmarshal([]byte(text), &e) == nil && e.Node != "" && (e.Addr == "" || validAddr(e.Addr)) {
			r[id] = e
		}
	}
	return r
}

// changesTo returns the keys to set and to delete so that data becomes r.
func (r registry) changesTo(data map[string]string) map[string]any {
	was := parseRegistry(data)
	changes := map[string]any{}
	for id := range was {
		if _, stays := r[id]; !stays {
			changes[id] = nil
		}
	}
	for id, e := range r {
		if e != was[id] {
			text, _ := json.Marshal(e) // it cannot fail
			changes[id] = string(text)
		}
	}
	return changes
}

// present returns the servers that are not retired.
func (r registry) present() registry {
	out := maps.Clone(r)
	maps.DeleteFunc(out, func(_ string, e entry) bool { return e.retired() })
	return out
}

// idFor returns the id of a node whose disk holds the server saved, or none if that is "". A node that has lost its
// disk keeps its id, so that the other copies refill it.
func (r registry) idFor(node, saved string) string {
	if saved != "" && !r[saved].retired() {
		return saved
	}
	for _, id := range slices.Sorted(maps.Keys(r.present())) {
		if r[id].Node == node {
			return id
		}
	}
	for try := 0; ; try++ {
		if id := candidateID(node, try); r[id].Node == "" {
			return id
		}
	}
}

// candidateID derives an id from a node's name alone, so that it is the same after the registry was lost. A short name is its
// own id. A long one gives its end, which tells nodes apart, and five digits of a hash.
func candidateID(node string, try int) string {
	if try == 0 && validID(node) {
		return node
	}
	host, _, _ := strings.Cut(node, ".")
	host = strings.ReplaceAll(host, "-", "")
	return host[max(0, len(host)-3):] + digest(fmt.Sprint(node, "/", try))[:5]
}

// register enters a server, and takes its address from any other.
func (r registry) register(id string, own entry) {
	for other, e := range r {
		if e.Addr == own.Addr {
			e.Addr = ""
			r[other] = e
		}
	}
	r[id] = own
}

// markRetired marks those of the ids that the registry has.
func (r registry) markRetired(ids []string, now time.Time) {
	for _, id := range ids {
		if e, ok := r[id]; ok && !e.retired() {
			r[id] = entry{Node: e.Node, Retired: now.UTC().Truncate(time.Second)}
		}
	}
	gone := slices.DeleteFunc(slices.Sorted(maps.Keys(r)), func(id string) bool { return !r[id].retired() })
	slices.SortStableFunc(gone, func(a, b string) int { return r[b].Retired.Compare(r[a].Retired) })
	for _, id := range gone[min(len(gone), retiredMax):] {
		delete(r, id)
	}
}

func validID(id string) bool {
	_, err := record.ParseServerID(id)
	return err == nil
}

func validAddr(addr string) bool {
	at, err := netip.ParseAddrPort(addr)
	return err == nil && at.Port() != 0 && !at.Addr().IsUnspecified()
}
