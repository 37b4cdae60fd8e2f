package wording

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
)

// CertificateNote is a warning about certificates that expire soon or have expired, and that one action replaces.
type CertificateNote struct {
	Servers      []string
	State        client.CertificateState
	Reason, Next string
	OldClients   bool          // the note is about clients that use a former CA; State is then CertificateEnding
	Advice       client.Advice // Next with its operations
}

// bySeverity has the states that get a note, the mildest first.
var bySeverity = []client.CertificateState{client.CertificateEnding, client.CertificateDue, client.CertificateEnded}

// CertificateNotes returns the notes on the servers' certificates, the worst first.
func CertificateNotes(servers []client.ServerStatus) (notes []CertificateNote) {
	type kind struct {
		state    client.CertificateState
		ca, next string
	}
	type group struct {
		servers []string
		first   time.Time
		advice  client.Advice
	}
	groups := map[kind]*group{}
	for i := range servers {
		for _, c := range servers[i].Certificates {
			if c.State == client.CertificateValid {
				continue
			}
			advice := replacement(&c)
			k := kind{state: c.State, next: advice.Text}
			if c.CA {
				k.ca = c.Name
			}
			if groups[k] == nil {
				groups[k] = &group{first: c.Ends, advice: advice}
			}
			g := groups[k]
			g.servers = append(g.servers, servers[i].Server)
			g.first = order.Earlier(g.first, c.Ends)
		}
	}
	for k, g := range groups {
		names := slices.Compact(g.servers)
		notes = append(notes, CertificateNote{Servers: names, State: k.state, Reason: endText(k.state, k.ca, names, g.first), Next: k.next, Advice: g.advice})
	}
	slices.SortFunc(notes, func(a, b CertificateNote) int {
		return cmp.Or(slices.Index(bySeverity, b.State)-slices.Index(bySeverity, a.State), cmp.Compare(a.Reason, b.Reason))
	})
	return append(notes, oldClientsNote(servers)...)
}

// oldClientsNote returns the note on the clients that still use a former CA, if there are any.
func oldClientsNote(servers []client.ServerStatus) []CertificateNote {
	const shown = 20
	n := CertificateNote{State: client.CertificateEnding, OldClients: true, Next: "give each client its new files, then restart or migrate it: QEMU reads them only when it starts"}
	var names []string
	for i := range servers {
		for _, c := range servers[i].Certificates {
			if len(c.OldClients) > 0 {
				n.Servers, names = append(n.Servers, servers[i].Server), append(names, c.OldClients...)
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.SortFunc(names, client.ByNumber)
	names = slices.Compact(names)
	n.Reason = "these clients still use the old CA, and may be locked out when they reconnect: " + strings.Join(names[:min(shown, len(names))], ", ")
	if more := len(names) - shown; more > 0 {
		n.Reason += fmt.Sprintf(" and %d more", more)
	}
	n.Advice.Text = n.Next
	return []CertificateNote{n}
}

// replacement tells the operator how to replace the certificate. It suggests `cert renew` only for the certificates between
// servers, because that command replaces no others.
func replacement(c *client.CertificateStatus) client.Advice {
	switch {
	case c.Spare:
		return client.Advice{Text: "replace the certificates that this CA signed, then remove it from " + c.File + " and reload the server"}
	case slices.Contains(c.Uses, "peers"):
		renew := client.AdviceStep{Operation: "cert renew"}
		return client.Advice{Text: "on the host that has the CA, type: " + renew.String(), Steps: []client.AdviceStep{renew}}
	}
	// The command is no step, because its arguments are not known.
	return client.Advice{Text: "replace " + c.File + " and reload the server; `blockrepl cert create` makes certificates"}
}

// endText returns a sentence that says when the servers' certificates expire, or their CA's certificate if ca is not
// "".
func endText(state client.CertificateState, ca string, servers []string, first time.Time) string {
	const shown = 8
	of := "server " + servers[0]
	if len(servers) > 1 {
		of = "servers " + strings.Join(servers[:min(shown, len(servers))], ", ")
	}
	if more := len(servers) - shown; more > 0 {
		of += fmt.Sprintf(" and %d more", more)
	}
	subject := "the certificate of " + of
	ends := "ends"
	on := " on "
	if ca != "" {
		subject = fmt.Sprintf("the certificate of the CA %q at %s", ca, of)
	} else if len(servers) > 1 {
		subject = "the certificates of " + of
		ends = "end"
		on = ", the first on "
	}
	on += client.FormatTime(first)
	if state == client.CertificateEnded {
		return subject + " ended" + on + "; new TLS connections fail"
	}
	return subject + " " + ends + on
}

// Issued describes the certificate in words, as in "operator ann in shop, until 2031-01-31".
func Issued(c *client.IssuedCertificate) string {
	text := c.Role + " " + c.Name
	if len(c.Projects) > 0 {
		text += " in " + strings.Join(c.Projects, ",")
	}
	return text + ", until " + c.Ends.UTC().Format(time.DateOnly)
}

// Revoked describes the certificates in words.
func Revoked(r *client.Revocation) string {
	holder := r.Role + " " + r.Name
	if r.Role == "" {
		holder = "client, admin, operator or viewer " + r.Name
	}
	switch {
	case r.Serial != "":
		return "the certificate " + r.Serial + " of " + holder
	case r.Until.IsZero():
		return "all certificates of " + holder
	}
	return "all certificates of " + holder + " issued until " + r.Until.UTC().Format("2006-01-02 15:04:05 MST")
}
