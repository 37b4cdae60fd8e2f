package server_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// slowRenames is a disk that needs a while to set an image aside.
type slowRenames struct {
	datadir.Files
	by time.Duration
}

func (f slowRenames) Rename(from, to string) error {
	if strings.Contains(from, "images") {
		time.Sleep(f.by)
	}
	return f.Files.Rename(from, to)
}

// Bug: a member answered at once if its keeper had heard of the removal first, and was still at work.
func TestRemovalAwaitsTheLinkedMembers(t *testing.T) {
	slow := func(o *Options) {
		o.Files = slowRenames{o.Files, time.Duration(1+o.ID[0]-'a') * 250 * time.Millisecond}
	}
	inBubble(t, 3, slow, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		time.Sleep(10 * time.Second) // the keepers rest
		id := c.Vol(0).UUID()
		c.Must(c.Servers[0].Lifecycle().Remove(t.Context(), "vol0", lifecycle.Forced))
		for _, s := range c.Servers {
			if e, _ := s.Lifecycle().Entry(id); len(s.Host().All()) > 0 || s.Lifecycle().KeptImage(&e) == "" {
				t.Errorf("server %s has not set the volume aside", s.ID())
			}
		}
	})
}

// Bug: the server at which the command was typed made the other checks, and the master none.
func TestMasterMakesTheChecksThatARemovalDoesNotSkip(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.startLinked(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		attach, calls := make(chan struct{}), 0
		c.Servers[0].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if call.Path != "/peer/lifecycle-remove" {
				return serve()
			}
			calls++
			if calls == 1 {
				attach <- struct{}{}
				<-attach
			}
			return serve()
		})
		removed := make(chan error)
		remove := func() {
			_, err := c.Operator(1).Remove(t.Context(), "vol0", client.RemoveRequest{NoMajority: true})
			removed <- err
		}
		go remove()
		<-attach
		conn := c.Connect(0, "db")
		conn.Write(0, []byte("kept"))
		close(attach)
		if err := <-removed; err == nil || !strings.Contains(err.Error(), "clients are attached") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

func TestRetiringAMemberOfAnUnreachableVolumeNeedsAcceptLoss(t *testing.T) {
	inBubble(t, 2, func(o *Options) { o.Volumes = nil }, func(t *testing.T, c *cluster) {
		c.Start(0, 1)
		time.Sleep(time.Second)
		c.Must(nil, c.create(0, "db", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"b"}}))
		time.Sleep(time.Second)
		c.Kill(1)
		time.Sleep(time.Minute)
		q := client.RetireRequest{Server: "b", NoMajority: true}
		if _, err := c.Operator(0).Retire(t.Context(), q); err == nil || !strings.Contains(err.Error(), "copies on b, add --accept-loss") {
			t.Errorf("got %v, want a refusal", err)
		}
		q.AcceptLoss = true
		c.Must(c.Operator(0).Retire(t.Context(), q))
	})
}

func TestFinishDoesNotRepeatAPermanentRefusal(t *testing.T) {
	inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		began := time.Now()
		err := c.Servers[1].Finish(t.Context(), "vol0", c.Vol(0).UUID(), c.Volume.Servers, option.Values{option.OnDegraded: "majority"})
		if took := time.Since(began); !errors.Is(err, replica.ErrIncomplete) || !strings.Contains(err.Error(), "three servers") || took > time.Second {
			t.Errorf("got %v after %v", err, took)
		}
	})
}
