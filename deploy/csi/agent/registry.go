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

// retiredMax bounds the retired server ids that the registry remembers. If a node takes a forgotten id, its agent
// learns from the cluster that the id is retired, and restarts the server under another id.
const retiredMax = 1000

// registry holds the cluster's servers by id. The ConfigMap has each entry as JSON.
type registry map[string]entry

type entry struct {
	Node    string    `json:"node"`
	Addr    string    `json:"addr,omitempty"` // "" once another server has registered this address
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

// changesTo returns the patch that turns the ConfigMap's data into r. A nil value deletes its key.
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
			text, _ := json.Marshal(e) // encoding an entry cannot fail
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

// idFor returns the server id that a node should use. saved is the id on the node's disk, or "" if there is none; it is
// kept unless it is retired. A node that has lost its disk gets its registered id back, so that its copies are rebuilt
// from the other servers. Any other node gets an unused id.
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

// candidateID derives a server id from a node's name alone, so that the node gets the same id after the registry was
// lost. A name that is a valid id is used as it is. Otherwise the id is the last three characters of the host name,
// which usually tell nodes apart, and five digits of a hash. A higher try gives another id.
func candidateID(node string, try int) string {
	if try == 0 && validID(node) {
		return node
	}
	host, _, _ := strings.Cut(node, ".")
	host = strings.ReplaceAll(host, "-", "")
	return host[max(0, len(host)-3):] + digest(fmt.Sprint(node, "/", try))[:5]
}

// register adds or updates a server's entry, and clears the address of any other entry that has the same address.
func (r registry) register(id string, own entry) {
	for other, e := range r {
		if e.Addr == own.Addr {
			e.Addr = ""
			r[other] = e
		}
	}
	r[id] = own
}

// markRetired marks the entries of ids as retired, and ignores unknown ids. It keeps only the newest retiredMax retired
// entries.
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
