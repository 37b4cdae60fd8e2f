package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
)

// TestVolumesComeAndGoUnderKills: four clients create, rename and remove 52 volumes while one server after the
// other is killed. At the end nothing is left but what restore needs.
func TestVolumesComeAndGoUnderKills(t *testing.T) {
	c := startCluster(t, setup{size: "1MiB", onDegraded: "majority", peerTimeout: 500 * time.Millisecond})
	stop, killed := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(killed)
		pause := time.NewTicker(1500 * time.Millisecond)
		defer pause.Stop()
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			case <-pause.C:
			}
			victim := c.servers[n%len(c.servers)]
			victim.kill()
			victim.start()
		}
	}()
	var all sync.WaitGroup
	for i := range 4 {
		all.Go(func() {
			who := volumeUser{c: c, t: t, asked: i}
			for n := range 13 {
				name := fmt.Sprintf("v%d-%d", i, n)
				who.volume(name, "create", name, "1MiB", "--servers", "a,b,c")
				who.volume(name+"x", "rename", name, name+"x")
				who.volume("", "remove", name+"x", "--yes")
			}
		})
	}
	all.Wait()
	close(stop)
	<-killed
	c.awaitHealthy()
	c.await(time.Minute, "nothing is left of the volumes", func() (bool, string) {
		var left []string
		for _, s := range c.servers {
			st, err := s.status()
			if err != nil {
				return false, err.Error()
			}
			for _, v := range st.Volumes {
				if v.Name != volumeName {
					left = append(left, s.id+" has volume "+v.Name)
				}
			}
			images, err := os.ReadDir(filepath.Join(s.dir, "images"))
			if err != nil {
				return false, err.Error()
			}
			for _, f := range images {
				if f.Name() != volumeName+".img" && !strings.Contains(f.Name(), "~") {
					left = append(left, s.id+" has image "+f.Name())
				}
			}
			left = append(left, entriesLeft(t, s)...)
		}
		return len(left) == 0, strings.Join(left, "; ")
	})
	// Every log in a journal must belong to a live or restorable volume.
	for _, s := range c.servers {
		var list client.VolumeList
		if out := s.command("volume", "list", "--json"); json.Unmarshal([]byte(out.stdout), &list) != nil {
			t.Fatal(out)
		}
		known := []string{volumeName}
		for _, v := range list.Removed {
			known = append(known, v.Name)
		}
		s.kill()
		for _, line := range strings.Split(strings.TrimSpace(cli(t, "journal", "list", s.dir).stdout), "\n")[1:] {
			// A line that begins with spaces is about the volume above.
			if name, _, _ := strings.Cut(line, " "); name != "" && !slices.Contains(known, name) {
				t.Errorf("%s's journal has %s", s.id, line)
			}
		}
	}
}

// entriesLeft lists a server's catalog entries, except restorable volumes and tombstones, which stay until
// all servers have acknowledged them.
func entriesLeft(t *testing.T, s *server) (left []string) {
	dir := filepath.Join(s.dir, "volumes")
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		var e datadir.Entry
		b, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err != nil || json.Unmarshal(b, &e) != nil || f.Name() != e.UUID.String()+".json" || !e.IsRemoved() && e.Name != volumeName {
			left = append(left, fmt.Sprintf("%s has %s of volume %q, state %q", s.id, f.Name(), e.Name, e.State))
		}
	}
	return left
}

// volumeUser retries each command at another server until it succeeds. An interrupted command may still have
// taken effect.
type volumeUser struct {
	c     *cluster
	t     *testing.T
	asked int
}

// volume types a command, after which there is a volume of that name; "": that which it names is gone.
func (u *volumeUser) volume(want string, args ...string) {
	for deadline := time.Now().Add(2 * soon); ; {
		s := u.c.servers[u.asked%len(u.c.servers)]
		u.asked++
		out := s.command(append([]string{"volume"}, args...)...)
		if out.code == 0 {
			return
		}
		ask := []*server{s}
		if want == "" { // a server that has just started may not know of it yet
			ask = u.c.servers
		}
		if !slices.ContainsFunc(ask, func(s *server) bool { return !u.sees(s, want, args[1]) }) {
			return
		}
		if time.Now().After(deadline) {
			u.t.Errorf("%s: %v", strings.Join(args, " "), out)
			return
		}
	}
}

// sees reports whether a server lists the volume want as healthy, or with "" no volume called old.
func (u *volumeUser) sees(s *server, want, old string) bool {
	var list client.VolumeList
	told := s.command("volume", "list", "--json")
	if told.code != 0 || json.Unmarshal([]byte(told.stdout), &list) != nil {
		return false
	}
	i := slices.IndexFunc(list.Volumes, func(v client.VolumeLine) bool { return v.Name == cmp.Or(want, old) })
	return want == "" && i < 0 || want != "" && i >= 0 && list.Volumes[i].State == client.StateHealthy
}
