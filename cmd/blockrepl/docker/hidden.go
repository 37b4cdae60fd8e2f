package docker

import (
	"context"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A volume can exist without being listed in the cluster's directory: a server that has been down since it ran 0.2.0
// has never entered its volumes there.

// copiesDefault is the number of copies that a new volume gets by default in a cluster of three or more servers.
const copiesDefault = 3

// checkNotHidden returns an error if a volume with that many copies could exist unseen, because as many servers neither
// answer nor have listed their volumes in the directory. Containers would otherwise start on a new, empty volume of the
// same name.
func (p *plugin) checkNotHidden(ctx context.Context, copies int) error {
	status, err := p.Admin.StatusOf(ctx, client.StatusQuery{AllServers: true})
	var silent []string
	for _, s := range status.Servers {
		if !s.Answers && !s.Door && !s.Listed {
			silent = append(silent, s.Server)
		}
	}
	if len(silent) >= copies {
		return fmt.Errorf("the volume may exist on servers that do not answer; start or retire these: %s", strings.Join(silent, ", "))
	}
	return err
}
