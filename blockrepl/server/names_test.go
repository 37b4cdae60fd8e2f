package server_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

var namesSeed = flag.Uint64("names.seed", 0, "the first seed of the histories of names, to play them again")

// Commands and outdated configuration tables keep reusing names. A volume is identified by its id: after any
// restart or reload, every live or restored volume holds its own data on all its servers.
func TestReusedNamesLoseNoVolume(t *testing.T) {
	seed := *namesSeed
	if seed == 0 {
		seed = seeds.Next(t)
	}
	histories := uint64(12)
	if testing.Short() {
		histories = 3
	}
	for n := range histories {
		synctest.Test(t, func(t *testing.T) {
			t.Logf("seed %d", seed+n)
			h := &history{t: t, r: rand.New(rand.NewPCG(seed+n, 0)), living: map[string]*being{}}
			h.c = newMemCluster(t, 1+int(n%3), h.files)
			for i := range h.c.Servers {
				h.sections = append(h.sections, nil)
				h.put(i, "vol0")
			}
			h.restart(h.all()...)
			for range 30 {
				h.step()
			}
			h.restart(h.all()...)
			h.wantAll()
			h.wantRemoved()
		})
		if t.Failed() {
			return
		}
	}
}

// history is a cluster together with the operator's model of it.
type history struct {
	t        *testing.T
	r        *rand.Rand
	c        *cluster
	sections [][]string        // the names of the tables in each server's file
	living   map[string]*being // by name
	gone     []*being          // removed ones
	drawn    int               // names of contents
}

// being models a volume by the data written to it.
type being struct {
	id   string
	has  string
	name string
}

var someNames = []string{"vol0", "vol1", "db"}

func (h *history) all() (list []int) {
	for i := range h.c.Servers {
		list = append(list, i)
	}
	return list
}

// files gives a server the tables that its file has now. Each names an image of its own now and then.
func (h *history) files(o *Options) {
	i := int(o.ID[0] - 'a')
	o.Volumes = h.read(i, o.DataDir)
	o.Rand = rand.Uint64 // another id for each volume, also after a restart
}

func (h *history) read(i int, data string) (list []volume.Options) {
	for _, name := range h.sections[i] {
		v := h.c.Volume
		v.Name = name
		if name == "vol1" {
			v.Image = filepath.Join(data, "images", "disk1")
		}
		list = append(list, v)
	}
	return list
}

// put adds a table to a server's file, or takes it out.
func (h *history) put(i int, name string) {
	if at := slices.Index(h.sections[i], name); at >= 0 {
		h.sections[i] = slices.Delete(h.sections[i], at, at+1)
		return
	}
	h.sections[i] = append(h.sections[i], name)
}

func (h *history) restart(which ...int) {
	for _, i := range which {
		if h.r.IntN(2) == 0 && h.c.Servers[i] != nil {
			h.c.Stop(i, true)
		} else {
			h.c.Kill(i)
		}
	}
	h.c.Start(which...)
	h.settle()
}

// settle gives new volumes of tables the time to come into being, and writes to them.
func (h *history) settle() {
	time.Sleep(time.Minute)
	for _, v := range h.c.Servers[0].Host().All() {
		if h.living[v.Name()] == nil && servertest.StatusOf(v).State == StateHealthy {
			h.t.Logf("a table has made %s", v.Name())
			h.write(v.Name())
		}
	}
}

// write begins to know a volume.
func (h *history) write(name string) {
	h.drawn++
	b := &being{id: servertest.StatusOf(h.c.has(0, name)).UUID, has: fmt.Sprintf("content %4d", h.drawn), name: name}
	h.living[name] = b
	conn := h.c.ConnectTo(h.r.IntN(len(h.c.Servers)), name)
	conn.Write(0, []byte(b.has))
	conn.Close()
}

func (h *history) step() {
	ctx, i := h.t.Context(), h.r.IntN(len(h.c.Servers))
	s := h.c.Servers[i]
	name, to := someNames[h.r.IntN(len(someNames))], someNames[h.r.IntN(len(someNames))]
	var what string
	var err error
	switch b := h.living[name]; h.r.IntN(8) {
	case 0, 1:
		what = "create " + name
		if err = h.c.create(i, name, client.CreateRequest{SizeBytes: servertest.VolumeSize}); err == nil {
			if b != nil {
				h.t.Errorf("%s was created over %s", name, b.has)
			}
			h.write(name)
		}
	case 2, 3:
		what = "remove " + name
		if _, err = s.Lifecycle().Remove(ctx, name, lifecycle.Forced); err == nil && b != nil {
			delete(h.living, name)
			h.gone = append(h.gone, b)
		}
	case 4:
		if len(h.gone) == 0 {
			return
		}
		at := h.r.IntN(len(h.gone))
		b := h.gone[at]
		what = "restore " + b.name + "~" + b.id[:8]
		if _, err = s.Lifecycle().Restore(ctx, b.name+"~"+b.id[:8], false); err == nil {
			h.gone = slices.Delete(h.gone, at, at+1)
			h.living[b.name] = b
		}
	case 5:
		what = "rename " + name + " to " + to
		if _, err = s.RenameVolume(ctx, name, to); err == nil {
			delete(h.living, name)
			b.name, h.living[to] = to, b
			time.Sleep(11 * time.Minute) // the old name is free
		}
	case 6:
		what = "edit " + name + " and reload"
		listed := slices.Contains(h.sections[0], name)
		for i, s := range h.c.Servers {
			if slices.Contains(h.sections[i], name) == listed {
				h.put(i, name)
			}
			_, problems := s.UseSections(ctx, s.Options().WithDefaults(h.read(i, s.Options().DataDir)), nil)
			what += fmt.Sprint(" ", problems)
		}
		h.settle()
	case 7:
		what = "restart"
		if h.r.IntN(2) == 0 {
			h.put(i, name)
			what += ", with another table " + name
		}
		which := []int{i}
		if h.r.IntN(2) == 0 {
			which = h.all()
		}
		h.restart(which...)
	}
	if err != nil && strings.Contains(err.Error(), "move it away") {
		h.t.Errorf("%s: %v", what, err)
	}
	h.t.Logf("%s: %s: %v; tables %q", s.ID(), what, err, h.sections)
	h.wantAll()
}

// wantAll reads all living volumes, at all servers.
func (h *history) wantAll() {
	h.t.Helper()
	for name, b := range h.living {
		for i, s := range h.c.Servers {
			v := s.Volume(name)
			if v == nil || v.Name() != name {
				h.t.Fatalf("server %s has no %s, which holds %q", s.ID(), name, b.has)
			}
			conn := h.c.ConnectTo(i, name)
			if got := string(conn.Read(0, len(b.has))); got != b.has {
				h.t.Fatalf("%s at %s holds %q, want %q", name, s.ID(), got, b.has)
			}
			conn.Close()
		}
	}
}

// wantRemoved brings each removed volume back, in the place of the one that has its name.
func (h *history) wantRemoved() {
	h.t.Helper()
	s := h.c.Servers[0]
	for _, b := range h.gone {
		for _, s := range h.c.Servers { // including volumes that only one server's table has begun to create
			for _, v := range s.Host().All() {
				if _, err := s.Lifecycle().Remove(h.t.Context(), v.Name(), lifecycle.Forced); err != nil {
					h.t.Fatal(err)
				}
			}
		}
		if _, err := s.Lifecycle().Restore(h.t.Context(), b.name+"~"+b.id[:8], false); err != nil {
			h.t.Fatal(err)
		}
		h.living = map[string]*being{b.name: b}
		h.wantAll()
	}
}

// A table that was written for a volume of a command may say where it was moved, as the manual has it. It cannot take
// the volume away from its image.
func TestConfigChangesOnlyTheLocationOfAMovedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		image, dir := "", t.TempDir()
		c := newDiskCluster(t, 1, func(o *Options) {
			o.Volumes = nil
			if image != "" {
				o.Volumes = []volume.Options{{Name: "vol1", Size: servertest.VolumeSize, Servers: []record.ServerID{o.ID}, Image: image}}
			}
		})
		c.Start(0)
		if err := c.create(0, "vol1", client.CreateRequest{SizeBytes: servertest.VolumeSize}); err != nil {
			t.Fatal(err)
		}
		c.ConnectTo(0, "vol1").Write(0, []byte("kept"))
		at := c.Servers[0].Volume("vol1").Path()
		for _, name := range []string{"missing", "other", "moved", "other"} {
			c.Stop(0, true)
			image = filepath.Join(dir, name)
			switch name {
			case "other":
				if err := os.WriteFile(image, make([]byte, servertest.VolumeSize), 0o600); err != nil {
					t.Fatal(err)
				}
			case "moved":
				has, err := os.ReadFile(at)
				if err == nil {
					err = os.WriteFile(image, has, 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
				at = image
			}
			c.Start(0)
			if got := c.Servers[0].Volume("vol1").Path(); got != at {
				t.Errorf("with the table's image %s it is at %s, want %s", name, got, at)
			}
			c.ConnectTo(0, "vol1").WantRead(0, []byte("kept"))
		}
	})
}

// A version before this one made a second vol1 where a table had kept the first one away.
func TestTwoVolumesOfOneNameAreBothServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, func(o *Options) { o.Volumes = nil })
		c.Start(0)
		for _, name := range []string{"vol1", "vol2"} {
			if err := c.create(0, name, client.CreateRequest{SizeBytes: servertest.VolumeSize}); err != nil {
				t.Fatal(err)
			}
			c.ConnectTo(0, name).Write(0, []byte(name))
		}
		e, ok := c.Servers[0].Lifecycle().Entry(c.Servers[0].Volume("vol2").Options().UUID)
		if e.Image, e.Name = "vol2.img", "vol1"; !ok {
			t.Fatal("vol2 has no entry")
		}
		if err := c.Servers[0].Lifecycle().Keep(e); err != nil {
			t.Fatal(err)
		}
		o := c.Servers[0].Options()
		for i := range 2 {
			if c.Kill(0); i == 0 {
				if err := o.Files.Remove(dirsync.Path(o.DataDir)); err != nil { // that version had none
					t.Fatal(err)
				}
			}
			c.Start(0)
			var has []string
			for _, v := range c.Servers[0].Volumes() {
				has = append(has, string(c.ConnectTo(0, v.Name()).Read(0, 4)))
			}
			slices.Sort(has)
			if !slices.Equal(has, []string{"vol1", "vol2"}) || c.Servers[0].Volume("vol1") == nil {
				t.Fatalf("there are %q", has)
			}
		}
		for _, v := range c.Servers[0].Volumes() {
			if v.Name() == "vol1" {
				continue
			}
			if _, err := c.Servers[0].RenameVolume(t.Context(), v.Name(), "found"); err != nil {
				t.Error(err)
			}
		}
	})
}

// A table only creates its volume. That stays in service without it, also if the table has named its image.
func TestVolumeOutlivesItsSection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := false
		c := newDiskCluster(t, 2, func(o *Options) {
			if o.ID == record.MustServerID("b") {
				o.Volumes[0].Image = filepath.Join(o.DataDir, "device")
			}
			if out {
				o.Volumes = nil
			}
		})
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Connect(0, "db").Write(0, []byte("kept"))
		time.Sleep(time.Second)
		out = true
		for i := range 2 {
			c.Kill(i)
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		conn := c.Connect(1, "db")
		conn.WantRead(0, []byte("kept"))
		conn.Close()
		if path := c.Vol(1).Path(); filepath.Base(path) != "device" {
			t.Errorf("b has its image at %s", path)
		}
		if kept, err := c.Servers[1].Lifecycle().Remove(t.Context(), "vol0", lifecycle.Forced); err != nil || !kept {
			t.Fatal(kept, err)
		}
		if _, err := c.Servers[0].Lifecycle().Restore(t.Context(), "vol0", false); err != nil {
			t.Fatal(err)
		}
		c.Connect(0, "db").WantRead(0, []byte("kept"))
	})
}

// A volume that one server's table has begun to create goes with that table, or by command, and frees its name: another
// server's table would else bring it into being later, and its empty image kept a new volume away.
func TestHalfCreatedConfiguredVolumeReleasesItsName(t *testing.T) {
	for _, how := range []string{"reload", "remove", "restart"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var sections []volume.Options
				c := newDiskCluster(t, 2, func(o *Options) {
					if o.Volumes = nil; o.ID == record.MustServerID("a") {
						o.Volumes = sections
					}
				})
				sections = []volume.Options{c.Volume}
				c.Start(0, 1)
				time.Sleep(time.Minute)
				if c.Servers[0].Volume("vol0") == nil {
					t.Fatal("the table has begun no volume")
				}
				sections = nil
				switch how {
				case "reload":
					c.Servers[0].UseSections(t.Context(), nil, nil)
				case "remove":
					if kept, err := c.Servers[0].Lifecycle().Remove(t.Context(), "vol0", lifecycle.Override{}); err != nil || kept {
						t.Fatal(kept, err)
					}
				case "restart":
					c.Stop(0, true)
					c.Start(0)
					time.Sleep(time.Minute)
				}
				if v := c.Servers[0].Volume("vol0"); v != nil {
					t.Fatalf("%s is still there", v.Name())
				}
				if err := c.create(1, "vol0", client.CreateRequest{SizeBytes: 2 * servertest.VolumeSize}); err != nil {
					t.Fatal(err)
				}
				c.ConnectTo(0, "vol0").Write(0, []byte("new"))
				for range 2 {
					c.Kill(0)
					c.Start(0)
					c.ConnectTo(0, "vol0").WantRead(0, []byte("new"))
				}
			})
		})
	}
}
