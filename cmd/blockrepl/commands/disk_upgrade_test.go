package commands

import "github.com/blockrepl/blockrepl/blockrepl/client"

// The tests of package relocate upgrade the disks of a release.
func init() {
	addLines("disk drain a/none", "disk upgrade", "disk upgrade none")
	operationGroups = append(operationGroups, operationGroup{"disk upgrades", sceneCalled("healthy"), []operationRow{{
		line:    "disk upgrade b",
		request: `POST /v1/upgrade-disks {"server":"b"}`,
		unseen:  true,
	}, {
		line:    "disk upgrade none",
		request: `POST /v1/upgrade-disks {"server":"none"}`,
		refusal: client.CauseNotFound,
	}}})
}
