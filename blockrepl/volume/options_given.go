package volume

import (
	"cmp"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
)

// Comes from: a request or a [[volume]] section, through package option. Does: copies the options that the operator has
// given into the Options of a new volume. Goes to: package creation, or the server's start.

// Use validates the given options and applies them. The others keep their values.
func (v *Options) Use(given option.Values) error {
	if err := given.Check(); err != nil {
		return fmt.Errorf("%w: %w", relay.ErrBadRequest, err)
	}
	var q client.CreateRequest
	option.Fill(&q, given)
	v.Copies = cmp.Or(q.Copies, v.Copies)
	v.Image = cmp.Or(q.Image, v.Image)
	v.Follow = cmp.Or(roster.Follow(q.Follow), v.Follow)
	if given[option.Shared] != "" {
		v.Shared = q.Shared
	}
	s := given.Stored()
	p := &v.Placement
	v.OnDegraded, v.Keep, v.History = cmp.Or(s.OnDegraded, v.OnDegraded), cmp.Or(s.Keep, v.Keep), *cmp.Or(s.History, &v.History)
	v.Template.Settings = v.Template.Settings.Apply(s.Settings)
	p.Tags, p.Apart = *cmp.Or(s.Tags, &p.Tags), *cmp.Or(s.Apart, &p.Apart)
	if s.HealAfter != nil {
		p.HealAfter = cmp.Or(*s.HealAfter, NoHealing)
	}
	return v.SetServers(q.Servers, q.Witnesses, q.Async)
}
