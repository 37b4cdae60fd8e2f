package server_test

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// soleCopy returns three running servers, of which a has the only copy of the tables' vol0.
func soleCopy(t *testing.T) *cluster {
	c := newDiskCluster(t, 3, func(o *Options) {
		o.Fleet.Tags = []string{"of-" + o.ID.String()}
		if o.Volumes[0].Servers = []record.ServerID{record.MustServerID("a")}; o.ID != record.MustServerID("a") {
			o.Volumes, o.Unlisted = nil, o.Volumes
		}
	})
	c.Start(0, 1, 2)
	c.whole("vol0", 0)
	time.Sleep(5 * time.Second)
	return c
}

// wantUnreachable checks the status, the list and the metrics of server i, and returns the status.
func (c *cluster) wantUnreachable(i int, reason string) client.ClusterStatus {
	c.T.Helper()
	time.Sleep(time.Minute)
	st, _ := c.poll(i)
	if v := st.ClusterVolumes; len(v) != 1 || v[0].State != client.StateUnreachable || !strings.Contains(v[0].Reason, reason) {
		c.T.Errorf("server %d has the status %+v, want vol0 as unreachable: %s", i, v, reason)
	}
	if list, _ := servertest.Ask[client.VolumeList](c.T, c.Servers[i], "GET", "/v1/volumes", ""); len(list.Volumes) != 1 || list.Volumes[0].State != client.StateUnreachable {
		c.T.Errorf("server %d lists %+v", i, list.Volumes)
	}
	metrics := c.Page(i, "/metrics")
	if !strings.Contains(metrics, `state="unreachable",volume="vol0"} 1`) {
		c.T.Errorf("the metrics of server %d do not call vol0 unreachable", i)
	}
	return st
}

func TestVolumeOfADeadServerIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := soleCopy(t)
		c.Kill(0)
		c.Kill(1)
		c.Start(1)
		if a := c.wantUnreachable(1, "no answer from a").Servers[0]; !slices.Equal(a.Tags, []string{"of-a"}) {
			t.Errorf("the dead server has lost its tags: %+v", a)
		}
		if no, _ := servertest.Ask[client.CommandError](t, c.Servers[1], "POST", "/v1/retire", `{"server":"a"}`); !strings.Contains(no.Text, "unreachable") {
			t.Errorf("retire answers %+v", no)
		}
	})
}

func TestStatusDoesNotAdviseStartingAServerThatIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, func(o *Options) { o.Cluster = "of-" + o.ID.String() })
		c.Start(0, 1)
		time.Sleep(time.Minute)
		if st, _ := c.poll(0); !strings.Contains(st.Servers[1].Next, "correct the cause") {
			t.Errorf("got %+v", st.Servers[1])
		}
	})
}

func TestForcedRemovalOffersARestoreOnlyIfDataMayBeLeft(t *testing.T) {
	for name, lost := range map[string]bool{"away": false, "empty": true, "retired": true} {
		synctest.Test(t, func(t *testing.T) {
			c := soleCopy(t)
			if name == "empty" {
				c.replace(0)
			} else {
				c.Kill(0)
			}
			time.Sleep(time.Minute)
			if name == "retired" {
				if no, status := servertest.Ask[client.CommandError](t, c.Servers[1], "POST", "/v1/retire", `{"server":"a","no_majority":true,"accept_loss":true}`); status != 200 {
					t.Fatal(no.Error())
				}
			}
			if r, status := servertest.Ask[client.RemoveReport](t, c.Servers[1], "DELETE", "/v1/volumes/vol0?disconnect&no_majority&accept_loss", ""); status != 200 || (r.KeptSeconds == 0) != lost {
				t.Errorf("its server is %s: status %d, %+v", name, status, r)
			}
		})
	}
}

func TestServerWithoutItsDiskCreatesNoEmptyVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := soleCopy(t)
		c.Connect(0, "db").Write(0, []byte("1"))
		data := c.Options(0).DataDir
		swap := func(out, in string) {
			c.Kill(0)
			if err := os.Rename(data, data+out); err != nil {
				t.Fatal(err)
			}
			_ = os.Rename(data+in, data) // the mount point is empty at first
			c.Start(0)
		}
		c.Kill(1)
		c.Kill(2)
		swap(".disk", ".empty")
		time.Sleep(time.Minute) // nobody can tell it of the volume
		c.Start(1, 2)
		for _, i := range []int{0, 1} {
			if a := c.wantUnreachable(i, "missing from the data directory of a").Servers[0]; !slices.Equal(a.Lost, []string{"vol0"}) {
				t.Errorf("server %d says of a: %+v", i, a)
			}
		}
		c.awaitEvent(0, client.EventCameBackEmpty, "")
		swap(".empty", ".disk")
		time.Sleep(time.Minute)
		if st, _ := c.poll(1); st.Servers[0].Reason != "" || st.ClusterVolumes[0].State != client.StateHealthy {
			t.Errorf("with the disk back: %+v, %+v", st.Servers[0], st.ClusterVolumes)
		}
		c.Connect(0, "db").WantRead(0, []byte("1"))
	})
}

func TestSectionDoesNotBringBackAVolumeThatWasGivenUpOrRenamed(t *testing.T) {
	for _, command := range [][2]string{{"remove", `{"disconnect":true,"no_majority":true}`}, {"rename", `{"to":"other"}`}} {
		t.Run(command[0], func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := soleCopy(t)
				if command[0] == "remove" {
					c.replace(0)
					time.Sleep(time.Minute)
				}
				c.Must(nil, servertest.Send(t.Context(), c.Operator(1), "vol0", command[0], json.RawMessage(command[1]), nil))
				time.Sleep(5 * time.Minute) // until the old name is free
				c.replace(0)
				time.Sleep(time.Minute)
				if st, _ := c.poll(1); st.ClusterVolume("vol0") != nil {
					t.Errorf("got %+v", st.ClusterVolumes)
				}
			})
		})
	}
}

func TestRefilledServerNoLongerCountsAsEmpty(t *testing.T) {
	for _, role := range []string{"copy", "witness", "async"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDiskCluster(t, 3, func(o *Options) {
					o.Volumes[0].OnDegraded = roster.Majority
					switch v := &o.Volumes[0]; role {
					case "witness":
						v.Servers, v.Witnesses = v.Servers[:2], v.Servers[2:]
					case "async":
						v.Servers, v.Async = v.Servers[:2], v.Servers[2:]
					}
				})
				c.Start(0, 1, 2)
				c.whole("vol0", 0, 1)
				time.Sleep(5 * time.Second)
				c.replace(2)
				time.Sleep(time.Minute)
				if st, _ := c.poll(0); st.Servers[2].Reason != "" || st.ClusterVolumes[0].State != client.StateHealthy {
					t.Errorf("got %+v and %+v", st.Servers[2], st.ClusterVolumes)
				}
			})
		})
	}
}
