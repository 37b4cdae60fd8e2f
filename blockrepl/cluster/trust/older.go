package trust

import core "github.com/blockrepl/blockrepl/blockrepl/core/directory"

// announceOlder returns the credentials of peers of 0.2.0, which announce none. A link shows the certificate with
// which it was opened, so only a newer one is news, and its end says nothing about the present one.
func (g *Guard) announceOlder(t *core.Table) (entries []core.Entry) {
	for _, p := range g.opt.Peers() {
		if p.Certificate == nil {
			continue
		}
		c := g.credential(p.ID, p.Incarnation, p.Certificate)
		if was, _ := t.Credential(p.ID); c.Issued.After(was.Issued) {
			entries = append(entries, t.Announce(c, false)...)
		}
	}
	return entries
}
