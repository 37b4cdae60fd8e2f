package standby_test

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// changeProject gives a project a new quota at the source's site, and creates the project if that site lacks it.
func (p *play) changeProject(volumes int64) error {
	q := client.ProjectRequest{ID: "00000000000000a1", Patterns: []string{"shop-*"}, Volumes: &volumes}
	_, err := p.from.operator().SetProject(p.t.Context(), "shop", q)
	if client.CauseOf(err) == client.CauseNotFound {
		_, err = p.from.operator().CreateProject(p.t.Context(), "shop", q)
	}
	return err
}

// checkSettings wants the standby site to get the last change, with its audit entry, whatever the earlier legs have left.
func (p *play) checkSettings() {
	const last = 1000
	p.from.must(nil, p.changeProject(last-1))
	time.Sleep(time.Minute) // so that the next command is a change even of a project that was just created
	since := time.Now().Add(-time.Second)
	p.from.must(nil, p.changeProject(last))
	p.await("the settings at the standby site", func() bool {
		shop, _ := p.to.operator().Project(p.t.Context(), "shop")
		trail, _ := p.to.operator().Audit(p.t.Context(), client.AuditQuery{Since: since})
		return shop.Quota.Volumes == last && slices.ContainsFunc(trail.Entries, func(e client.AuditEntry) bool { return e.Command == "project set" })
	})
}
