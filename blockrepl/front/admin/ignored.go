package admin

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// explainIgnored words the trouble of the servers that the plugs have marked as too old for a feature.
func explainIgnored(servers []client.ServerStatus) {
	for i := range servers {
		s := &servers[i]
		if s.IgnoresProjects {
			finding.AddToServer(s, finding.New(finding.IgnoredProjects, "it runs release 0.4.0, which ignores the projects and their quotas",
				finding.Manual("upgrade blockrepl on server "+s.Server)))
		}
		if s.IgnoresShares {
			finding.AddToServer(s, finding.New(finding.IgnoredShares, "it runs release 0.4.0, so a share stops while that server is its volume's master, and other clients can write to the volume there",
				finding.Manual("upgrade blockrepl on server "+s.Server+", or remove the shares")))
		}
	}
}
