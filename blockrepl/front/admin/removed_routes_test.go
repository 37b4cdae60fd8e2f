package admin_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestRemovedRoutesAdviseAnUpgrade(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Snapshot(0, "monday")
		apis := []*admin.API{servertest.APIOf(c.Servers[0]).API, servertest.APIOf(c.Servers[1]).API}
		before := c.Vol(0).State().Committed
		for path, body := range map[string]string{
			"volumes/new/create": `{"size_bytes":1048576}`, "volumes/vol0/remove": "{}", "volumes/vol0/rename": `{"to":"new"}`,
			"volumes/vol0/resize": `{"size_bytes":1073741824}`, "volumes/vol0/set": `{"history_seconds":600}`,
			"volumes/vol0/bookmark": `{"name":"monday","remove":true}`, "volumes/vol0/rollback": `{"to":"monday"}`,
			"volumes/vol0/clone?wait&replace": `{"at":"monday","to":"new"}`, "volumes/vol0/promote": "{}", "volumes/vol0/drill": "{}",
			"volumes/vol0/share/create": "{}", "volumes/vol0/share/set": "{}", "volumes/vol0/share/remove": "{}",
			"projects/shop/create": `{"patterns":["shop-*"]}`, "projects/shop/set": "{}", "projects/shop/remove": "{}",
			"heal": "{}", "upgrade-disks": "{}", "archive/setting": "{}", "archive/follow": "{}", "archive/activate": "{}",
		} {
			for _, role := range []access.Role{access.Admin, access.Operator} {
				for way := range ways {
					status, answer := send(t.Context(), apis, access.Identity{Kind: access.Certificate, Name: "eve", Role: role}, way, call{http.MethodPost, "/v1/" + path, body})
					var e client.CommandError
					if err := json.Unmarshal([]byte(answer), &e); err != nil || status != http.StatusGone || e.Code != client.CodeRefused || !strings.Contains(e.Next, "upgrade") {
						t.Errorf("%s as %s, way %d: %d %s", path, role, way, status, answer)
					}
				}
			}
		}
		time.Sleep(time.Second)
		if c.Vol(0) == nil || c.Vol(0).State().Committed != before || len(c.Servers[0].Volumes()) != 1 {
			t.Error("a refused request has changed something")
		}
	})
}

// The paths and the bodies are those that a server of 0.6.0 forwards.
func TestServerOfThePreviousReleaseCanForwardRepairs(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		forward := func(what, body string) (map[string]any, error) {
			return relay.Post[map[string]any](servertest.AsRoot(t.Context()), c.Servers[0].Relay, c.Servers[1].ID(), "/v1/volumes/vol0/"+what+"?passed=a", json.RawMessage(body))
		}
		c.Must(forward("promote", `{"dry_run":false,"old_master_dead":false,"accept_loss":false}`))
		c.AwaitHealthy(0, 1)
		c.Must(forward("set", `{"on_degraded":"continue","keep_bytes":0}`))
		c.Must(forward("remove", `{"dry_run":true}`))
		c.Must(forward("forget", `{"server":"a","force":true,"dry_run":true}`))
		if _, err := forward("bookmark", `{"name":"monday"}`); !client.IsRefusal(err) || !strings.Contains(err.Error(), "upgrade server a") {
			t.Errorf("a forwarded request for a removed route gives %v", err)
		}
	})
}

// Bug: the server redirected the DELETE of a snapshot ".." to its volume.
func TestChangeIsNeverRedirected(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		apis := []*admin.API{servertest.APIOf(c.Servers[0]).API, servertest.APIOf(c.Servers[1]).API}
		for _, path := range []string{"/v1/volumes/vol0/snapshots/..", "/v1/volumes//vol0", "/v1/volumes/vol0/."} {
			status, answer := send(t.Context(), apis, access.Identity{Kind: access.Certificate, Name: "eve", Role: access.Admin}, 0, call{http.MethodDelete, path, ""})
			if status != http.StatusBadRequest {
				t.Errorf("%s: got %d %s, want a bad request", path, status, answer)
			}
		}
	})
}
