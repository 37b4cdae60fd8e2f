package commands

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func init() {
	readOnly = append(readOnly, "snapshot templates")
	addLines("snapshot hold db@none",
		"snapshot publish db@one",
		"snapshot publish db@none",
		"snapshot templates",
		"snapshot templates x",
		"snapshot unpublish db@one",
		"snapshot unpublish db@none",
	)
	operationGroups = append(operationGroups, operationGroup{"templates", sceneCalled("healthy"), []operationRow{{
		line:    "snapshot publish far@one --project none",
		request: `POST /v1/volumes/far/publish {"snapshot":"one","projects":["none"]}`,
		refusal: client.CauseNotFound,
	}, {
		line:    "snapshot publish far@one",
		request: `POST /v1/volumes/far/publish {"snapshot":"one"}`,
	}, {
		line:    "snapshot unpublish far@one",
		request: `POST /v1/volumes/far/unpublish {"snapshot":"one"}`,
	}}})
}
