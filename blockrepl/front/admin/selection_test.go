package admin_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// inFleet calls f with n running servers without volumes.
func inFleet(t *testing.T, n int, f func(*testing.T, *servertest.Cluster)) {
	servertest.InBubble(t, n, func(o *server.Options) { o.Volumes = nil }, func(t *testing.T, c *servertest.Cluster) {
		for i := range n {
			c.Start(i)
		}
		time.Sleep(3 * time.Second) // until all have merged their directories
		f(t, c)
	})
}

func create(c *servertest.Cluster, name, servers string) (uuid string) {
	c.T.Helper()
	r, err := c.Operator(0).Create(c.T.Context(), name, client.CreateRequest{SizeBytes: 1 << 20, Servers: strings.Split(servers, ",")})
	if err != nil {
		c.T.Fatal(err)
	}
	return r.UUID
}

// askedDuring returns the peers from which do has a report or a list requested.
func askedDuring(c *servertest.Cluster, do func()) string {
	var mu sync.Mutex
	asked := map[string]bool{}
	for _, s := range c.Servers {
		if s == nil {
			continue
		}
		s.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if strings.HasSuffix(call.Path, "report") || strings.HasSuffix(call.Path, "volumes") {
				mu.Lock()
				asked[s.ID().String()] = true
				mu.Unlock()
			}
			return serve()
		})
		defer s.Intercept(nil)
	}
	do()
	mu.Lock()
	defer mu.Unlock()
	return strings.Join(slices.Sorted(maps.Keys(asked)), " ")
}

func statusOf(c *servertest.Cluster, q client.StatusQuery) client.ClusterStatus {
	c.T.Helper()
	st, err := c.Operator(0).StatusOf(c.T.Context(), q)
	if err != nil {
		c.T.Fatal(err)
	}
	return st
}

func TestQuestionAboutOneVolumeAsksOnlyItsMembers(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, c *servertest.Cluster) {
		uuid := create(c, "db", "b,c")
		create(c, "web", "b,d,e")
		time.Sleep(time.Second)
		for _, key := range []string{"db", uuid} {
			var st client.ClusterStatus
			asked := askedDuring(c, func() {
				st, _ = servertest.Ask[client.ClusterStatus](t, c.Servers[0], "GET", "/v1/status?cluster&detail=db&only="+key, "")
			})
			if asked != "b c" || len(st.ClusterVolumes) != 1 || st.ClusterVolumes[0].State != client.StateHealthy || st.ClusterVolumes[0].Detail == nil {
				t.Errorf("the status of %s asks %q, and has %+v", key, asked, st.ClusterVolumes)
			}
			var list client.VolumeList
			asked = askedDuring(c, func() {
				list, _ = servertest.Ask[client.VolumeList](t, c.Servers[0], "GET", "/v1/volumes?only="+key, "")
			})
			if asked != "b c" || len(list.Volumes) != 1 || list.Volumes[0].Master != "b" {
				t.Errorf("the list of %s asks %q, and has %+v", key, asked, list)
			}
		}
		st := statusOf(c, client.StatusQuery{Volumes: []string{"db"}, AllServers: true})
		if b := st.Servers[1]; len(st.Servers) != 5 || b.Leads != 2 || b.Volumes != 2 || len(b.Disks) == 0 || st.Capacity == nil || len(st.ClusterVolumes) != 1 {
			t.Errorf("with all servers: %+v", st)
		}
		if asked := askedDuring(c, func() { st = statusOf(c, client.StatusQuery{Volumes: []string{"none"}}) }); asked != "b c d e" || len(st.ClusterVolumes) != 0 {
			t.Errorf("an unknown name asks %q, and finds %+v", asked, st.ClusterVolumes)
		}

		c.Kill(1)
		c.Kill(2)
		time.Sleep(time.Second)
		st = statusOf(c, client.StatusQuery{Volumes: []string{"db"}})
		if len(st.Servers) != 5 || st.ClusterVolumes[0].State != client.StateUnreachable || !strings.Contains(st.Servers[1].Next, "volume db is unreachable without it") {
			t.Errorf("without its members: %+v", st)
		}
		if st = statusOf(c, client.StatusQuery{AllServers: true}); strings.Contains(st.Servers[1].Next, "retire") {
			t.Errorf("a survey without the volumes of b advises: %s", st.Servers[1].Next)
		}
	})
}

func TestPagesListEachVolumeOnce(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, c *servertest.Cluster) {
		ctx, admin := t.Context(), c.Operator(0)
		var want []string
		for i := range 9 {
			want = append(want, create(c, fmt.Sprint("v", i), []string{"a,b", "b", "c"}[i%3]))
		}
		c.Must(admin.Remove(ctx, "v1", client.RemoveRequest{}))
		time.Sleep(time.Second)
		if list, err := admin.VolumesOf(ctx, want[1]); err != nil || len(list.Removed) != 1 || len(list.Volumes) != 0 {
			t.Errorf("the removed volume: %+v, %v", list, err)
		}
		c.Must(admin.Set(ctx, "v4", client.SetRequest{Label: new("v2's twin")}))
		if list, err := admin.VolumesMatching(ctx, "v2*"); err != nil || len(list.Volumes) != 2 {
			t.Errorf("by name and label: %+v, %v", list, err)
		}
		slices.Sort(want)
		walk := func(when string, betweenPages func(page int)) {
			var got []string
			for q, n := (client.ListQuery{Limit: 2}), 0; ; n++ {
				page, err := admin.VolumePage(ctx, q)
				if err != nil || len(page.Volumes)+len(page.Removed) > 2 || n > len(want) {
					t.Fatalf("%s, page %d: %+v, %v", when, n, page, err)
				}
				for _, v := range page.Volumes {
					got = append(got, v.UUID)
				}
				for _, v := range page.Removed {
					got = append(got, v.UUID)
				}
				if q.After = page.Next; q.After == "" {
					break
				}
				betweenPages(n)
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("%s: the pages have %v, want %v", when, got, want)
			}
		}
		walk("with renames", func(n int) {
			c.Must(admin.Rename(ctx, fmt.Sprint("v", 8-n), client.RenameRequest{To: fmt.Sprint("a", n)}))
		})

		c.Servers[2].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if strings.HasSuffix(call.Path, "volumes") {
				time.Sleep(3 * time.Second)
			}
			return serve()
		})
		began := time.Now()
		walk("beside a server that hangs", func(int) {})
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("a server that hangs delays five pages by %v, want one wait", took)
		}
		time.Sleep(2 * time.Second) // its call ends

		for _, bad := range []string{"limit=0", "limit=x", "limit=1001", "after=v1", "after=" + want[0] + ",", "name=%5B"} {
			if _, code := servertest.Ask[client.CommandError](t, c.Servers[0], "GET", "/v1/volumes?"+bad, ""); code != http.StatusBadRequest {
				t.Errorf("%s: status %d, want a refusal", bad, code)
			}
		}
	})
}

// allocations returns the least number of allocations of several calls, so that no periodic job counts.
func allocations(do func()) uint64 {
	var counts []uint64
	for range 5 {
		var before, after runtime.MemStats
		synctest.Wait()
		runtime.ReadMemStats(&before)
		do()
		synctest.Sleep(30 * time.Millisecond) // for the work that follows the answer
		runtime.ReadMemStats(&after)
		counts = append(counts, after.Mallocs-before.Mallocs)
	}
	return slices.Min(counts)
}

func TestWorkOnOneVolumeCostsTheSameAmongMany(t *testing.T) {
	inFleet(t, 1, func(t *testing.T, c *servertest.Cluster) {
		made, removed := 0, 1
		createOne := func() {
			create(c, fmt.Sprint("v", made), "a")
			made++
		}
		work := []struct {
			name string
			do   func()
			few  uint64
		}{
			{name: "a creation", do: createOne},
			{name: "the status of one volume", do: func() { statusOf(c, client.StatusQuery{Volumes: []string{"v0"}, Detail: "v0"}) }},
			{name: "the line of one volume", do: func() { c.Must(c.Operator(0).VolumesOf(t.Context(), "v0")) }},
			{name: "a removal", do: func() {
				c.Must(c.Operator(0).Remove(t.Context(), fmt.Sprint("v", removed), client.RemoveRequest{}))
				removed++
			}},
		}
		for _, many := range []int{10, 250} {
			for made < many {
				createOne()
			}
			time.Sleep(3 * time.Second)
			for i := range work {
				w, n := &work[i], allocations(work[i].do)
				t.Logf("%s among %d volumes: %d allocations", w.name, many, n)
				if w.few == 0 {
					w.few = n
				} else if n > w.few*3/2 {
					t.Errorf("%s takes %d allocations among %d volumes, and %d among few", w.name, n, many, w.few)
				}
			}
		}
	})
}
