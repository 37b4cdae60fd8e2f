package docker

import (
	"context"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The cluster's directory lacks the volumes of servers that have never written to it: those that have been down since
// they ran 0.2.0.

// copiesDefault is the servers' choice in a cluster of three or more.
const copiesDefault = 3

// checkNotHidden returns an error if all copies of a volume could be on such servers that do not answer. Containers
// would otherwise start on an empty volume of the same name.
func (p *plugin) checkNotHidden(ctx context.Context, copies int) error {
	status, err := p.Admin.StatusOf(ctx, client.StatusQuery{AllServers: true})
	var silent []string
	for _, s := range status.Servers {
		if !s.Answers && !s.Door && !s.Listed {
			silent = append(silent, s.Server)
		}
	}
	if len(silent) >= copies {
		return fmt.Errorf("it may exist on servers that do not answer; start or retire these: %s", strings.Join(silent, ", "))
	}
	return err
}
