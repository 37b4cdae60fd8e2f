package servertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// AwaitArchive waits until server i reports that the archive has a base (full backup) and all committed records.
func (c *Cluster) AwaitArchive(i int) *client.ArchiveStatus {
	c.T.Helper()
	var st *client.ArchiveStatus
	c.Await(i, "in the archive", func(v client.VolumeStatus) bool {
		st = c.Vol(i).Archived()
		return st != nil && st.Number == v.Committed && st.Bases > 0 && st.Failure == ""
	})
	return st
}

// Promote promotes server i. A refusal is an error.
func (c *Cluster) Promote(i int, p replica.Promote) (client.PromoteReport, error) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	rep, err := Command[client.PromoteReport](ctx, c.Vol(i), "promote",
		fmt.Sprintf(`{"dry_run":%t,"old_master_dead":%t,"accept_loss":%t}`, p.DryRun, p.OldMasterDead, p.AcceptLoss))
	if err == nil && !rep.Allowed {
		err = errors.New(rep.Reason)
	}
	return rep, err
}

// Forget makes server i exclude the named server, so that writes no longer wait for it. If that server is stopped,
// Forget first waits until server i has noticed. Otherwise the server would count as slow, and stay excluded for long.
func (c *Cluster) Forget(i int, name string, force bool) error {
	if gone := slices.IndexFunc(c.Addrs, func(a server.ServerAddr) bool { return a.ID == record.MustServerID(name) }); gone >= 0 && c.Servers[gone] == nil {
		c.Await(i, "know that "+name+" is down", func(s client.VolumeStatus) bool {
			return !slices.ContainsFunc(s.Peers, func(p client.PeerStatus) bool { return p.Server == name && p.State != "down" })
		})
	}
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	_, err := c.Vol(i).Command(ctx, func(id uint64) replica.Event {
		return replica.Forget{ID: id, Server: record.MustServerID(name), Force: force}
	})
	return err
}

// ConnectTo attaches a client to another volume of server i.
func (c *Cluster) ConnectTo(i int, volume string) *Conn {
	c.T.Helper()
	first := c.Volume.Name
	c.Volume.Name = volume
	defer func() { c.Volume.Name = first }()
	return c.Connect(i, "client")
}

// Snapshot takes a snapshot through server i.
func (c *Cluster) Snapshot(i int, name string) {
	c.T.Helper()
	if _, err := c.Vol(i).Command(c.T.Context(), func(id uint64) replica.Event {
		return replica.CommitMark{ID: id, Command: writers.Snapshot{Name: name}.Mark()}
	}); err != nil {
		c.T.Fatalf("snapshot %s by way of %s: %v", name, c.Addrs[i].ID, err)
	}
}

// apiTransport delivers a client's requests to a server's API.
type apiTransport struct{ API }

func (a apiTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	rec := httptest.NewRecorder()
	a.ServeHTTP(rec, r.Clone(r.Context()))
	return rec.Result(), nil
}

// Operator returns an admin client of server i.
func (c *Cluster) Operator(i int) *client.Client {
	return APIOf(c.Servers[i]).Client()
}

// Hide makes server i answer "unsupported" to its peers' calls whose path ends in route, until it restarts.
func (c *Cluster) Hide(i int, route string) {
	s := c.Servers[i]
	s.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
		if calls(call, route) {
			return &relay.UnsupportedError{Server: s.ID()}
		}
		return serve()
	})
}

// calls reports whether step is the last part of the path of a call between servers.
func calls(call relay.Call, step string) bool {
	return strings.HasSuffix(call.Path, "/"+strings.TrimPrefix(step, "/"))
}

// Before runs do once, just before any server serves the first call from a peer whose path ends in step. The test fails
// if no such call comes. The servers also answer "unsupported" to calls whose path ends in one of hidden.
func (c *Cluster) Before(step string, do func(), hidden ...string) {
	var done atomic.Bool
	c.T.Cleanup(func() {
		if !done.Load() {
			c.T.Errorf("no step %s was seen", step)
		}
	})
	for _, s := range c.Servers {
		s.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if calls(call, step) && !done.Swap(true) {
				do()
			}
			if slices.ContainsFunc(hidden, func(step string) bool { return calls(call, step) }) {
				return &relay.UnsupportedError{Server: s.ID()}
			}
			return serve()
		})
	}
}

// Must takes the two results of a call, and marks the test as failed if the error is not nil.
func (c *Cluster) Must(_ any, err error) {
	c.T.Helper()
	if err != nil {
		c.T.Error(err)
	}
}

// PutDay writes the text day, such as a weekday's name, at the start of a volume, and then takes a snapshot.
func (c *Cluster) PutDay(volume, day, snapshot string) {
	cl := c.ConnectTo(0, volume)
	cl.Write(0, []byte(day))
	cl.Leave()
	cl.Close()
	c.Must(c.Operator(0).Snapshot(c.T.Context(), volume, client.SnapshotRequest{Name: snapshot}))
}

// WantDay fails the test unless the volume on server i begins with the text day, as PutDay writes it.
func (c *Cluster) WantDay(i int, volume, day string) {
	c.T.Helper()
	cl := c.ConnectTo(i, volume)
	defer cl.Close()
	cl.Leave()
	if !bytes.Equal(cl.Read(0, len(day)), []byte(day)) {
		c.T.Errorf("%s holds %q, want %q", volume, cl.Read(0, len(day)), day)
	}
}

// PassName renames a volume to "moved", and gives its name to a new one.
func (c *Cluster) PassName(name string, servers ...string) {
	ctx := c.T.Context()
	c.Must(c.Operator(0).Rename(ctx, name, client.RenameRequest{To: "moved"}))
	c.Must(c.Operator(0).Create(ctx, name, client.CreateRequest{SizeBytes: c.Volume.Size, Servers: servers}))
}

// WantVolume fails the test unless the volume begins with want on each of the given servers, and their images are
// equal.
func (c *Cluster) WantVolume(want []byte, which ...int) {
	c.T.Helper()
	for _, i := range which {
		cl := c.ConnectAs(i, volume.ClientInfo{Identity: "reader", ReadOnly: true})
		if got := cl.Read(0, len(want)); !bytes.Equal(got, want) {
			c.T.Errorf("server %s has other content", c.Addrs[i].ID)
		}
		cl.Close()
	}
	c.EqualImages(which...)
}

// AwaitLinks waits until each of the given servers has a link to every other server. A healthy volume does not imply
// that, because slaves need no links to each other.
func (c *Cluster) AwaitLinks(which ...int) {
	c.T.Helper()
	for _, i := range which {
		c.Await(i, "linked", func(client.VolumeStatus) bool {
			s := c.Servers[i]
			return len(s.Linked()) == len(s.Others())
		})
	}
}

// AwaitDirectories waits until each of the given servers counts toward the majority that a change of the cluster's
// directory needs (rule N2). Call it before a test stops a server of a new cluster, because the volume can be healthy
// before the servers count.
func (c *Cluster) AwaitDirectories(which ...int) {
	c.T.Helper()
	for _, i := range which {
		c.Await(i, "counts toward a majority", func(client.VolumeStatus) bool { return c.Servers[i].Directory().Merged() })
	}
}

// WantNobodyLetIn fails the test unless server i refuses a client, as it must while a rollback is half done.
func (c *Cluster) WantNobodyLetIn(i int) {
	c.T.Helper()
	if conn, err := c.Vol(i).Connect(c.T.Context(), volume.ClientInfo{Identity: "db1"}); !errors.Is(err, volume.ErrAborted) {
		c.T.Errorf("server %s lets a client in to a mixture: %v", c.Addrs[i].ID, err)
		if err == nil {
			conn.Close()
		}
	}
}

// LogsByName returns the logs of a journal, and an error if any is damaged.
func LogsByName(j *journal.Journal) (map[string]*journal.Log, error) {
	list, err := datadir.NamedLogs(j)
	logs := map[string]*journal.Log{}
	for _, n := range list {
		if n.Err != nil {
			return nil, n.Err
		}
		logs[n.Name] = n.Log
	}
	return logs, err
}
