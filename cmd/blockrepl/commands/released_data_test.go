package commands

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Each release has written the files of a cluster, which was then killed; see testdata/released/freeze.sh. The test runs
// at the date of that kill, so nothing in the files expires.
func TestDataOfEveryReleaseOpensWhole(t *testing.T) {
	for _, release := range []struct {
		name    string
		servers int
		minor   int // of the release that has created the volumes
	}{
		{"0.1.0", 3, 1},
		{"0.2.0-preview", 4, 2},
		{"0.2.0", 4, 2},
		{"0.3.0", 4, 3},
		{"0.4.0", 4, 4},
		{"0.5.0", 4, 5},
		{"0.5.0-then-0.6.0", 4, 5},
		{"0.6.0", 4, 6},
		{"0.7.0", 4, 7},
	} {
		t.Run(release.name, func(t *testing.T) {
			t.Parallel()
			onReleasedData(t, release.name, release.servers, func(c *thawed) {
				c.wantContents()
				if release.minor >= 2 {
					c.do("volume undelete gone", 0, "")
					c.volumes = append(c.volumes, "gone")
					c.wantContents()
				}
				if release.minor >= 5 {
					c.do("project show shop", 0, "db*")
				}
				for _, name := range c.volumes {
					c.write(name)
					c.do("volume scrub "+name, 0, "")
				}
				c.restart()
				c.wantContents()
				c.wantLogsWithTheirImages()
				c.do("status", 0, "")
				c.rot("vol0") // every copy has checksums by now, so a read notices it
				c.wantContent(0, "vol0", "", c.want["vol0"])
			})
		})
		if release.minor < 2 {
			continue
		}
		t.Run(release.name+" archive", func(t *testing.T) {
			t.Parallel()
			restoreReleasedArchive(t, release.name, release.minor >= 4)
		})
	}
}

// thawed is a cluster on the files of a release.
type thawed struct {
	operator
	root    string
	volumes []string
	want    map[string][]byte // by VOLUME or VOLUME@SNAPSHOT
}

// frozenRoot is the directory in which the releases have written their files.
const frozenRoot = "/tmp/frozen"

// thaw unpacks the files of a release, and advances the bubble's clock to a minute after their last change.
func thaw(t *testing.T, release string) *thawed {
	c := &thawed{root: t.TempDir(), want: map[string][]byte{}}
	rebase := fmt.Sprintf("--transform=s,^%s,%s,", frozenRoot, c.root) // the links to the images
	if out, err := exec.Command("tar", "-C", c.root, rebase, "-xf", "testdata/released/"+release+".tar.xz").CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	killed, err := time.Parse(time.RFC3339+"\n", string(c.read(t, "time")))
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Until(killed) + time.Minute)
	paths, _ := filepath.Glob(c.root + "/want/*") // the pattern is valid
	for _, path := range paths {
		name := filepath.Base(path)
		c.want[name] = c.read(t, "want/"+name)
		if !strings.Contains(name, "@") && name != "gone" {
			c.volumes = append(c.volumes, name)
		}
	}
	return c
}

func (c *thawed) read(t *testing.T, name string) []byte {
	data, err := os.ReadFile(filepath.Join(c.root, name))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// onReleasedData starts the servers of a release with their own configuration files.
func onReleasedData(t *testing.T, release string, servers int, f func(*thawed)) {
	synctest.Test(t, func(t *testing.T) {
		c := thaw(t, release)
		c.Cluster = servertest.NewDiskCluster(t, servers, c.configure)
		c.restart()
		f(c)
	})
}

// configure replaces a server's options by those of its file, except for the simulated parts.
func (c *thawed) configure(o *server.Options) {
	cfg := config.Default()
	err := cfg.Parse(strings.ReplaceAll(string(c.read(c.T, o.ID.String()+".toml")), frozenRoot, c.root))
	cfg.Complete()
	stops, warnings := cfg.CheckStart()
	if problems := slices.Concat(cfg.Check(), stops, warnings); err != nil || len(problems) > 0 {
		c.T.Fatalf("the configuration of %s: %v %v", o.ID, err, problems)
	}
	own := cfg.ServerOptions(nil, o.Logger)
	own.Net, own.Clock, own.OpenJournal, own.Version = o.Net, o.Clock, o.OpenJournal, o.Version
	if own.Archive, err = cfg.Archive.Options(); err != nil {
		c.T.Fatal(err)
	}
	*o = own
}

func (c *thawed) restart() {
	for i := range c.Servers {
		c.Kill(i)
	}
	for i := range c.Servers {
		c.Start(i)
	}
	c.settle()
}

// wantContents reads each volume and snapshot from each server that has a copy.
func (c *thawed) wantContents() {
	c.T.Helper()
	c.settle()
	for name, want := range c.want {
		volume, snapshot, _ := strings.Cut(name, "@")
		copies := c.copiesOf(volume)
		if exists := slices.Contains(c.volumes, volume); exists && len(copies) < 2 || !exists && len(copies) > 0 {
			c.T.Fatalf("%s has copies on the servers %v", volume, copies)
		}
		for _, i := range copies {
			c.wantContent(i, volume, snapshot, want)
		}
	}
}

func (c *thawed) copiesOf(volume string) (servers []int) {
	for i, s := range c.Servers {
		if v := s.Volume(volume); v != nil && v.State().HasCopy {
			servers = append(servers, i)
		}
	}
	return servers
}

func (c *thawed) wantContent(i int, volume, snapshot string, want []byte) {
	c.T.Helper()
	v, got := c.Servers[i].Volume(volume), make([]byte, len(want))
	if st := servertest.StatusOf(v); st.State != client.StateHealthy {
		c.T.Fatalf("%s on %s is %s: %s", volume, c.Addrs[i].ID, st.State, st.Reason)
	}
	if snapshot == "" {
		conn := c.ConnectTo(i, volume)
		defer conn.Close()
		defer conn.Leave()
		got = conn.Read(0, int(conn.Size()))
	} else {
		r, err := v.PointInTime().LookBack(c.T.Context(), snapshot)
		if err != nil || r.Server() != c.Addrs[i].ID {
			c.T.Fatalf("%s lacks %s@%s: %v", c.Addrs[i].ID, volume, snapshot, err)
		}
		defer r.Close()
		c.Must(nil, r.ReadAt(c.T.Context(), got, 0))
	}
	if !bytes.Equal(got, want) {
		c.T.Errorf("%s has the wrong content of %s at %q", c.Addrs[i].ID, volume, snapshot)
	}
}

// write overwrites blocks that the volume's snapshots need. It takes the volume over, because the kill may have kept the last
// client from detaching.
func (c *thawed) write(name string) {
	data := bytes.Repeat([]byte("today\n"), 2048)
	c.Volume.Name = name
	conn := c.ConnectAs(c.copiesOf(name)[0], volume.ClientInfo{Identity: "today", Takeover: true})
	defer conn.Close()
	defer conn.Leave()
	conn.Write(4096, data)
	copy(c.want[name][4096:], data)
}

func (c *thawed) wantLogsWithTheirImages() {
	for _, s := range c.Servers {
		for _, log := range s.Storage().Logs() {
			if log.On != log.Disk {
				c.T.Errorf("%s has the image of %s on %s, and its log on %s", s.ID(), log.Name, log.Disk, log.On)
			}
		}
	}
}

// rot damages a block of the volume's image on server a.
func (c *thawed) rot(volume string) {
	f, err := os.OpenFile(c.Servers[0].Volume(volume).Path(), os.O_WRONLY, 0)
	if err != nil {
		c.T.Fatal(err)
	}
	defer f.Close()
	c.Must(f.WriteAt([]byte("rotten"), 260<<10))
}

// restoreReleasedArchive verifies the archive of a release, and restores its volumes and snapshots in a new cluster.
func restoreReleasedArchive(t *testing.T, release string, hasSnapshots bool) {
	synctest.Test(t, func(t *testing.T) {
		c := thaw(t, release)
		c.Cluster = servertest.NewMemCluster(t, 1, func(o *server.Options) { o.Cluster, o.Volumes = "other", nil })
		c.restart()
		archive := " --archive file://" + c.root + "/archive"
		delete(c.want, "vol0") // the kill has kept its last writes from the archive
		for name, want := range c.want {
			volume, _, _ := strings.Cut(name, "@")
			if volume != name && !hasSnapshots {
				continue
			}
			restored := strings.ReplaceAll(name, "@", "-")
			c.do("backup verify "+volume+" --read-data"+archive, 0, "")
			c.do("backup restore "+restored+" --copies 1 --source "+name+archive, 0, "")
			c.wantContent(0, restored, "", want)
		}
	})
}
