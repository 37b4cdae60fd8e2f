package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestServerForwardsACommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, servertest.Patient)
		c.startLinked(0, 1)
		c.AwaitHealthy(0, 1)
		ctx, cancel := context.WithTimeout(servertest.AsRoot(t.Context()), servertest.Timeout)
		defer cancel()
		for _, id := range []string{"a", "b"} {
			status, body, err := c.Servers[0].Forward(ctx, record.MustServerID(id), http.MethodGet, "/v1/status", nil)
			var st client.Status
			if err != nil || status != http.StatusOK || json.Unmarshal(body, &st) != nil || st.Server != id {
				t.Errorf("a asks %s for its status: %d %s, %v", id, status, body, err)
			}
		}
		status, body, err := c.Servers[0].Forward(ctx, record.MustServerID("b"), http.MethodPost, "/v1/volumes/vol0/forget", []byte(`{"server":"no id!"}`))
		if err != nil || status != http.StatusBadRequest || !strings.Contains(string(body), "bad-request") {
			t.Errorf("a refusal of b comes as %d %s, %v", status, body, err)
		}
		if _, _, err := c.Servers[0].Forward(ctx, record.MustServerID("x"), http.MethodGet, "/v1/status", nil); err == nil || !strings.Contains(err.Error(), "knows no server x") {
			t.Errorf("a asks a server that nobody knows: %v", err)
		}
		// A request too large for any message does not close the link, for which writes would wait.
		was := c.Servers[0].Host().Links.To(record.MustServerID("b"))
		for _, path := range []string{"/v1/" + strings.Repeat("x", 2000), "/v1/\xff"} {
			if _, _, err := c.Servers[0].Forward(ctx, record.MustServerID("b"), http.MethodGet, path, nil); err == nil {
				t.Errorf("%.20q… is passed on", path)
			}
		}
		if _, _, err := c.Servers[0].Forward(ctx, record.MustServerID("b"), http.MethodGet, "/v1/status", nil); err != nil || c.Servers[0].Host().Links.To(record.MustServerID("b")) != was {
			t.Errorf("the link is another one after requests that it cannot carry: %v", err)
		}
		c.Kill(1)
		c.Await(0, "b is away", func(st VolumeStatus) bool { return st.State == client.StateSuspended })
		if _, _, err := c.Servers[0].Forward(ctx, record.MustServerID("b"), http.MethodGet, "/v1/status", nil); err == nil || !strings.Contains(err.Error(), "no link") {
			t.Errorf("a asks a server that is away: %v", err)
		}
	})
}

// Any server forwards a command to the master, so the operator need not know which one leads.
func TestAnyServerAcceptsACommandForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, servertest.Patient)
		c.startLinked(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		for i, s := range c.Servers {
			set, code := servertest.Ask[client.VolumeResource](t, s, http.MethodPatch, "/v1/volumes/vol0", fmt.Sprintf(`{"keep_bytes":%d}`, (64+i)<<20))
			if code != http.StatusOK || set.Set.KeepBytes != int64(64+i)<<20 {
				t.Errorf("server %d sets an option of a volume: %d %+v", i, code, set)
			}
			st, code := servertest.Ask[client.Status](t, s, http.MethodGet, "/v1/servers/c/status", "")
			if code != http.StatusOK || st.Server != "c" {
				t.Errorf("server %d is asked for the status of c: %d %+v", i, code, st)
			}
			e, code := servertest.Ask[client.CommandError](t, s, http.MethodPost, "/v1/volumes/vol0/resolve", `{"keep":"c"}`)
			if code != http.StatusConflict || !strings.Contains(e.Text, "no split brain") {
				t.Errorf("server %d is asked to keep the side of c: %d %+v", i, code, e)
			}
		}
	})
}

// The master may die during a command that another server received, and the next master continue it.
func TestLostReplyIsNotARefusal(t *testing.T) {
	for _, after := range []time.Duration{time.Millisecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			c := newMemCluster(t, 2, servertest.Patient)
			c.startLinked(0, 1)
			c.AwaitHealthy(0, 1)
			c.Servers[0].SetHandler(&longDoor{lasts: 3 * time.Hour, canceled: make(chan struct{})})
			go func() { // ends with the bubble's clock
				time.Sleep(after)
				c.Kill(0)
			}()
			e, code := servertest.Ask[client.CommandError](t, c.Servers[1], http.MethodPost, "/v1/volumes/vol0/rollbacks?wait&uuid="+c.Vol(1).UUID().String(), `{"to":"old"}`)
			if code != http.StatusGatewayTimeout || e.Code != client.CodeTimeout || !strings.Contains(e.Text, "may still take effect") || e.Next != "blockrepl status vol0" {
				t.Errorf("the master dies after %v: %d %+v", after, code, e)
			}
		})
	}
}
