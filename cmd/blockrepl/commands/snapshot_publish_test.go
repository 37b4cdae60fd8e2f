package commands

import (
	"strings"
	"testing"
	"time"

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

func TestTemplatesSurviveADisaster(t *testing.T) {
	for name, lines := range map[string][]string{
		"restore": {"backup restore --all shop-* --cluster lab --with-snapshots"},
		"standby": {"backup follow memory shop-*", "backup activate --all"},
	} {
		t.Run(name, func(t *testing.T) {
			atClusterOf(t, 1, func(o operator) {
				o.openShop()
				o.do("project create blog --volumes blog-*", 0, "")
				o.do("project create gone --volumes gone-*", 0, "")
				for _, pair := range [][2]string{{"kept", "blog"}, {"withdrawn", "blog"}, {"orphan", "gone"}} {
					o.do("snapshot create shop-a@"+pair[0], 0, "")
					o.do("snapshot publish shop-a@"+pair[0]+" --project "+pair[1], 0, "")
				}
				o.do("backup wait --all", 0, "")
				o.do("snapshot unpublish shop-a@withdrawn", 0, "")
				o.do("project remove gone", 0, "")
				next, _ := o.burnDown(3, "two")
				for _, line := range lines {
					next.do(line, 0, "")
					time.Sleep(2 * time.Minute) // virtual time, in which a standby copies the snapshots
				}
				if out := next.do("snapshot templates", 0, "shop-a@kept"); strings.Count(out, "@") != 1 || !strings.Contains(out, "blog") {
					t.Errorf("want one template, for blog: %s", out)
				}
			})
		})
	}
}
