package servertest

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
)

var errPartition = errors.New("the test has cut this server's directory off")

// CutDirectory fails the directory's calls between server i and the others while cut is true of that server's metadata.
// The links stay up. A server applies a change before it sends it, so cut can keep exactly that change from the others.
func (c *Cluster) CutDirectory(i int, cut func(*directory.Metadata) bool) (heal func()) {
	lone := c.Servers[i]
	for _, s := range c.Servers {
		s.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if call.Path != dirsync.Route.Path || (call.From == lone.ID()) == (s == lone) {
				return serve()
			}
			if cut(lone.Directory().Metadata()) {
				return errPartition
			}
			err := serve()
			if cut(lone.Directory().Metadata()) { // the reply may contain the change
				return errPartition
			}
			return err
		})
	}
	return func() {
		for _, s := range c.Servers {
			if s != nil {
				s.Intercept(nil)
			}
		}
	}
}
