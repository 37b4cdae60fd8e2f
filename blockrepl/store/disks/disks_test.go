package disks

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/journal/record"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// 0.3.0 ended the name of the link with the copy's handle, and later versions with the volume's id.
func TestLinksToOldImagesAreReadInBothForms(t *testing.T) {
	o, _ := onFiles(t)
	s := newSet(o)
	const id = "74c62023-0100-0000-0000-000000000000"
	for _, name := range []string{".replaced-a-00000000002a.img=vol0.img", ".replaced-b-00000000002b.img=" + id} {
		must(t, os.Symlink("/srv/blockrepl-0123456789ab/vol0-00000000002a.img", filepath.Join(s.dir, name)))
	}
	var got []string
	for _, old := range s.OldImages() {
		got = append(got, old.Volume.String()+" "+filepath.Base(old.Of))
	}
	slices.Sort(got)
	if want := []string{record.VolumeID{}.String() + " vol0.img", id + " ."}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFilesOfVersion1AreRead(t *testing.T) {
	files := datadir.OSFiles{}
	known, err := readDiskEntries(files, "testdata/v1")
	want := []diskEntry{{Name: Data, Draining: true}, {"nvme0", "0123456789ab", "/srv/blockrepl/nvme0", true, []string{"ba9876543210"}}, {Name: "big", Place: "lvm:vg0/thin"}}
	if err != nil || !reflect.DeepEqual(known, want) {
		t.Errorf("the list is %+v, %v", known, err)
	}
	if seen, err := readDiskDir(files, "testdata/v1"); err != nil || seen.label == nil || *seen.label != (label{"lab", "a", "nvme0", "0123456789ab"}) {
		t.Errorf("the label is %+v, %v", seen.label, err)
	}
	for _, target := range []string{"/srv/blockrepl/nvme0/blockrepl-0123456789ab/vol0-00000000002a.img", "/dev/vg0/blockrepl-vol0+0123456789ab-00000000002a"} {
		if got := parseLink(target).id; got != "0123456789ab" {
			t.Errorf("%s is on disk %q", target, got)
		}
	}
	if got := parseLink("/dev/vg0/blockrepl-x-0123456789ab-00000000002a").id; got != "" {
		t.Errorf("a logical volume of the key images is on disk %q", got)
	}
}

func TestDirectoryIsUsedOnlyIfItHoldsTheDisk(t *testing.T) {
	const id, other = "aaaaaaaaaaaa", "bbbbbbbbbbbb"
	with := func(server, name, id string, names ...string) dirContent {
		return dirContent{label: &label{"lab", server, name, id}, names: names}
	}
	for _, c := range []struct {
		name, known string
		seen        dirContent
		want        string // the state, or the id that is used
	}{
		{"new and empty", "", dirContent{}, ""},
		{"new and absent", "", dirContent{absent: true}, "missing"},
		{"the same", id, with("a", "d0", id), id},
		{"an empty mount point", id, dirContent{}, "missing"},
		{"a damaged label beside its images", id, dirContent{damaged: true, names: []string{dirPrefix + id}}, id},
		{"a damaged label of another disk", "", dirContent{damaged: true}, "wrong"},
		{"another server's", "", with("b", "d0", other), "wrong"},
		{"another server's, with the marker", id, with("b", "d0", other, markerName), "wrong"},
		{"a second name", "", with("a", "d1", other), "wrong"},
		{"swapped, with the marker", id, with("a", "d1", other, markerName), "wrong"},
		{"its predecessor", id, with("a", "d0", other), "wrong"},
		{"a removed disk", id, with("a", "gone", other), "wrong"},
		{"a removed disk under a new name", "", with("a", "gone", other), other},
		{"a replacement", id, dirContent{names: []string{markerName}}, ""},
		{"a replacement that a crash has interrupted", id, with("a", "d0", other, markerName), other},
		{"after the loss of the data directory", "", with("a", "d0", other), other},
	} {
		v := judge(label{"lab", "a", "d0", c.known}, "/d0", &c.seen, map[string]string{"d1": "/d1"})
		if got := string(v.State) + v.id; got != c.want || v.State != "" && (v.relabel || v.Next.Text == "") {
			t.Errorf("%s: %+v, want %q", c.name, v, c.want)
		}
	}
}

func TestCopyIsDispensableOnlyBesideAnIntactMaster(t *testing.T) {
	for name, spoil := range map[string]func(*client.VolumeStatus){
		"":                 func(*client.VolumeStatus) {},
		"no master":        func(m *client.VolumeStatus) { m.Role = "slave" },
		"suspended":        func(m *client.VolumeStatus) { m.State = client.StateSuspended },
		"split brain":      func(m *client.VolumeStatus) { m.State = client.StateSplitBrain },
		"in sync":          func(m *client.VolumeStatus) { m.InSync = m.Members },
		"no member":        func(m *client.VolumeStatus) { m.Members = m.InSync },
		"being moved":      func(m *client.VolumeStatus) { m.Move = &client.CopyMove{From: "a", To: "d"} },
		"lost blocks":      func(m *client.VolumeStatus) { m.Scrub = &client.ScrubStatus{LostBytes: 4096} },
		"a verify finding": func(m *client.VolumeStatus) { m.Verify = &client.VerifyFinding{} },
		"lacks a snapshot": func(m *client.VolumeStatus) { m.Snapshots = &client.SnapshotStatus{Missing: 1} },
	} {
		m := client.VolumeStatus{Role: "master", State: client.StateDegraded, Members: []string{"a", "b"}, InSync: []string{"b"}}
		spoil(&m)
		c := leftover.Case{Kind: leftover.FailedCopy, Holder: "a", Reports: []leftover.Report{{Server: "c"}, {Server: "b", VolumeStatus: m}}}
		if _, err := Judge(c, false); (err == nil) != (name == "") {
			t.Errorf("%q: %v", name, err)
		}
		pointless := name == "" || m.Scrub != nil || m.Verify != nil || m.Snapshots != nil
		if _, err := Judge(c, true); (err == nil) != pointless {
			t.Errorf("%q, after the disk was replaced: %v", name, err)
		}
	}
}

func TestHungDiskCollectsNoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, resume := newGate(), make(chan struct{})
		hang := func() { <-resume }
		began := time.Now()
		for range 100 {
			if g.Try(hang) == nil {
				t.Fatal("Try has succeeded")
			}
		}
		if took := time.Since(began); took > tryTimeout {
			t.Errorf("the tries took %v", took)
		}
		why := errors.New("given up")
		time.AfterFunc(time.Second, func() { g.giveUp(why) })
		for range 100 {
			if err := g.Run(hang); err != why {
				t.Fatalf("Run: %v", err)
			}
		}
		if n := g.running.Load(); n != 2 {
			t.Errorf("%d goroutines, want 2", n)
		}
		close(resume)
	})
}

// onFiles returns the options of a server with real directories, and its disks d0 and d1.
func onFiles(t *testing.T) (Options, []Config) {
	data := t.TempDir()
	must(t, os.Mkdir(filepath.Join(data, "images"), 0o700))
	return Options{
		Cluster: "lab", Server: "a", DataDir: data, LVM: lvm.New(lvm.Name{}, data, "lab", "a"), Host: OS{datadir.OSFiles{}, image.Open}, PeerTimeout: time.Second,
		Rand: rand.Uint64, Logger: slog.New(slog.DiscardHandler), Changed: func(Disk) {}, NameOf: func(handle string) string { return NameIn(nil, data, handle) },
	}, []Config{{Name: "d0", Path: t.TempDir()}, {Name: "d1", Path: t.TempDir()}}
}

// start opens a Set in a bubble, where real files take no time.
func start(t *testing.T, o Options, list []Config) *Set {
	s, err := Open(o, list)
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

// put creates an image that begins with text.
func put(t *testing.T, s *Set, handle, disk, text string) {
	t.Helper()
	must(t, s.Place(handle, disk))
	if disk != Data {
		img, _, err := s.Open(image.Options{Path: handle, Size: 1 << 20, Create: true})
		must(t, err)
		must(t, img.Close())
	}
	must(t, os.WriteFile(handle, []byte(text), 0o600))
}

func imagesIn(list []Config) (paths []string) {
	for _, c := range list {
		found, _ := filepath.Glob(c.Path + "/*/*.img")
		paths = append(paths, found...)
	}
	return paths
}

func TestSwitchLeavesOneImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, list := onFiles(t)
		s, handle := start(t, o, list), datadir.ImageFile(o.DataDir, "v")
		put(t, s, handle, Data, Data)
		for _, disk := range []string{"d0", "d1", Data} {
			put(t, s, Spare(handle), disk, disk)
			must(t, s.Switch(handle, Spare(handle)))
			synctest.Wait()
			got, _ := os.ReadFile(handle)
			if images := imagesIn(list); string(got) != disk || s.Of(handle) != disk || len(s.scan()) != 1 || (len(images) == 0) != (disk == Data) || len(images) > 1 {
				t.Errorf("on %s: it holds %q on %s, with the links %v and the images %v", disk, got, s.Of(handle), s.scan(), images)
			}
		}
	})
}

func TestStartAfterACrashInASwitchKeepsTheCopyAndDeletesTheSpare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, list := onFiles(t)
		s, handle := start(t, o, list), datadir.ImageFile(o.DataDir, "v")
		put(t, s, handle, "d0", "old")
		put(t, s, Spare(handle), "d1", "new")
		s.Close()
		old := s.read(handle)
		must(t, os.Symlink(old.target, filepath.Join(s.dir, deletedPrefix+old.file())))
		s = start(t, o, list)
		synctest.Wait()
		if got := imagesIn(list); fmt.Sprint(got) != "["+old.target+"]" || len(s.scan()) != 1 {
			t.Errorf("the images are %v, the links %v", got, s.scan())
		}
	})
}

func TestStartKeepsTheOperatorsFileThatIsNamedLikeASpare(t *testing.T) {
	o, _ := onFiles(t)
	handle := datadir.ImageFile(o.DataDir, "v")
	theirs, ours := handle+".spare", Spare(handle+".5f0c2a91")
	must(t, errors.Join(os.WriteFile(theirs, nil, 0o600), os.WriteFile(ours, nil, 0o600)))
	left := start(t, o, nil).scan()
	if _, kept := left[theirs]; !kept || len(left) != 1 {
		t.Errorf("the files are %v, want only %s", left, theirs)
	}
}

func TestTwoNamesForOneDirectoryGiveOneDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, list := onFiles(t)
		list[1].Path += "/link"
		must(t, os.Symlink(list[0].Path, list[1].Path))
		s := start(t, o, list)
		time.Sleep(2 * o.PeerTimeout)
		if why, next := s.Troubles(); len(why) != 1 || !strings.Contains(why[0], "holds disk") || !strings.Contains(next[0].Text, "a directory of its own") {
			t.Errorf("troubles: %q, %q", why, next)
		}
	})
}

// Bug: a disk was replaced, served another server for a while, and returned to its first server under a new name. That
// server took every image on it for lost.
func TestReplacedDiskReturnsUnderAnotherName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, list := onFiles(t)
		s := start(t, o, list)
		first, _ := s.Get("d0")
		s.Close()
		returned := Config{Name: "d2", Path: filepath.Join(t.TempDir(), "d2")}
		must(t, os.Rename(first.Path, returned.Path))
		must(t, os.Mkdir(first.Path, 0o700))
		must(t, os.WriteFile(filepath.Join(first.Path, markerName), nil, 0o600))
		s = start(t, o, list)

		left := filepath.Join(imageDirOf(returned.Path, first.ID), "w-00000000002a.img")
		must(t, os.WriteFile(left, nil, 0o600))
		must(t, WriteSealed(o.Host, filepath.Join(returned.Path, labelName), label{o.Cluster, "b", "d7", first.ID}))
		must(t, os.WriteFile(filepath.Join(returned.Path, adoptName), nil, 0o600))
		list = append(list, returned)
		must(t, s.Configure(list))
		handle := datadir.ImageFile(o.DataDir, "v")
		must(t, s.Place(handle, "d2"))
		check := func(when string) {
			if at := s.Locate(handle); at != (Location{Disk: "d2", Place: returned.Path}) {
				t.Errorf("%s: the new image is at %+v", when, at)
			}
			if found := s.Found(); len(found) != 1 || found[0].Path != left {
				t.Errorf("%s: the found images are %+v, want %s", when, found, left)
			}
			if problems := CheckRemoval(o, list[1:]); len(problems) > 0 {
				t.Errorf("%s: the empty disk d0 cannot be removed: %v", when, problems)
			}
		}
		check("after the reload")
		if file, err := ReadSealed[disksFile](o.Host, disksPath(o.DataDir)); err != nil || len(file.Disks[0].Former) > 0 {
			t.Errorf("the file has %+v, %v", file, err)
		}

		// 0.5.0 kept the id among the former ones of d0.
		entries := s.entriesOf(s.all())
		entries[0].Former = []string{first.ID}
		s.Close()
		must(t, s.write(entries))
		s = start(t, o, list)
		check("after a start with the file of 0.5.0")
	})
}

// Bug: a missing disk came back from another server under a second name. Both names then had one id,
// and each failed probe of the first name closed the disk's store.
func TestMissingDiskIsNotAdoptedUnderASecondName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, list := onFiles(t)
		s, handle := start(t, o, list), datadir.ImageFile(o.DataDir, "v")
		put(t, s, handle, "d0", "v")
		first, _ := s.Get("d0")
		s.Close()
		second := Config{Name: "d2", Path: filepath.Join(t.TempDir(), "d2")}
		must(t, os.Rename(first.Path, second.Path))
		must(t, WriteSealed(o.Host, filepath.Join(second.Path, labelName), label{o.Cluster, "b", "d7", first.ID}))
		must(t, os.WriteFile(filepath.Join(second.Path, adoptName), nil, 0o600))

		both := append(slices.Clone(list), second)
		if problems, _ := Check(o, both); !strings.Contains(fmt.Sprint(problems), "holds disk d0, whose path is") {
			t.Errorf("the check finds %v", problems)
		}
		s = start(t, o, both)
		if d, _ := s.Get("d2"); d.State != Wrong || d.ID != "" || !strings.Contains(d.Next.Text, "set the path of disk d0 to "+second.Path) {
			t.Fatalf("under the second name: %+v", d)
		}

		list[0].Path = second.Path
		must(t, s.Configure(list))
		synctest.Wait()
		if at := s.Locate(handle); at != (Location{Disk: "d0", Place: second.Path}) {
			t.Errorf("after the advice was followed, the image is at %+v", at)
		}
	})
}

// Release 0.5.0 has adopted a missing disk under a second name, and has recorded its id for both names.
func TestTwoEntriesWithOneIDAreSettled(t *testing.T) {
	for _, missingFirst := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o, list := onFiles(t)
			s, handle := start(t, o, list), datadir.ImageFile(o.DataDir, "v")
			put(t, s, handle, "d0", "v")
			entries := s.entriesOf(s.all())
			s.Close()
			second := Config{Name: "d2", Path: filepath.Join(t.TempDir(), "d2")}
			must(t, os.Rename(list[0].Path, second.Path))
			must(t, os.Mkdir(list[0].Path, 0o700))
			must(t, WriteSealed(o.Host, filepath.Join(second.Path, labelName), label{o.Cluster, o.Server, "d2", entries[0].ID}))
			entries = append(entries, diskEntry{Name: "d2", ID: entries[0].ID, Place: second.Path})
			if !missingFirst {
				slices.Reverse(entries)
			}
			must(t, s.write(entries))

			s = start(t, o, append(slices.Clone(list), second))
			want := Location{Disk: "d2", Place: second.Path}
			if missingFirst {
				d, _ := s.Get("d2")
				advice := d.Next.Text
				if d.State != Wrong || !strings.Contains(advice, "set the path of disk d0 to "+second.Path) {
					t.Fatalf("under the second name: %+v", d)
				}
				list[0].Path, want.Disk = second.Path, "d0"
				list = append(list, Config{Name: "d2", Path: t.TempDir()})
				must(t, s.Configure(list))
				synctest.Wait()
				marker := filepath.Join(second.Path, markerName)
				if now, _ := s.Get("d0"); now.State != Wrong || !strings.Contains(advice, "touch "+marker) || !strings.Contains(now.Next.Text, "touch "+marker) {
					t.Fatalf("without the marker: %+v, after the advice %q", now, advice)
				}
				must(t, os.WriteFile(marker, nil, 0o600))
			} else {
				if d, _ := s.Get("d0"); d.State != Missing {
					t.Errorf("the empty mount point: %+v", d)
				}
				list[0] = second
			}
			must(t, s.Configure(list))
			synctest.Wait()
			if at := s.Locate(handle); at != want {
				t.Errorf("after the reload, the image is at %+v, want %+v", at, want)
			}
		})
	}
}

func TestCheckNamesWhatTheServerWouldRefuse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, list := onFiles(t)
		if problems, _ := Check(o, list); len(problems) > 0 || len(imagesIn(list)) > 0 {
			t.Errorf("new disks: %v", problems)
		}
		s, handle := start(t, o, list), datadir.ImageFile(o.DataDir, "v")
		put(t, s, handle, "d0", "v")
		s.Close()
		if got := fmt.Sprint(CheckRemoval(o, list[1:]), CheckRemoval(o, list[:1])); !strings.Contains(got, "still holds v: ") || !strings.HasSuffix(got, "disk drain a/d0] []") {
			t.Errorf("removal: %s", got)
		}
		swapped := []Config{{Name: "d0", Path: list[1].Path}, {Name: "d1", Path: list[0].Path}}
		if problems, _ := Check(o, swapped); len(problems) != 2 || !strings.Contains(problems[0].Error(), "holds disk d1") {
			t.Errorf("swapped: %v", problems)
		}
		target, _ := Linked(handle)
		if text, err := Describe(o.Host, o.DataDir); err != nil || !strings.Contains(text, "v.img -> "+target) {
			t.Errorf("description: %s %v", text, err)
		}
		must(t, os.Remove(handle))
		if _, notes := Check(o, list); !strings.Contains(fmt.Sprint(notes), target+" is from another data directory") || strings.Contains(fmt.Sprint(notes), "rm ") {
			t.Errorf("an image without a link: %q", notes)
		}
	})
}

func TestMistakesInTheTablesAreNamed(t *testing.T) {
	pool := lvm.Name{VG: "vg", LV: "thin"}
	for want, c := range map[string]Config{
		"is listed twice":        {Name: "d0", Path: "/b"},
		"also the place of":      {Name: "d1", Path: "/a"},
		"stands for the data":    {Name: Data, Path: "/b"},
		"set either":             {Name: "d1"},
		"must be absolute":       {Name: "d1", Path: "b"},
		"keeps its own files":    {Name: "d1", Path: "/data/images/x"},
		"the key images":         {Name: "d1", Pool: pool},
		"want the absolute path": {Name: "d1", Path: "/b", StoreFor: []string{"sdb"}},
		"disk d0 lists it too":   {Name: "d1", Path: "/b", StoreFor: []string{"/dev/sdb"}},
		`name "a/b": want 1 to`:  {Name: "a/b", Path: "/b"},
		`tag "no way": want 1 t`: {Name: "d1", Path: "/b", Tags: []string{"no way"}},
	} {
		if got := CheckConfig([]Config{{Name: "d0", Path: "/a", StoreFor: []string{"/dev/sdb"}}, c}, Config{Path: "/data/images", Pool: pool}); len(got) != 1 || !strings.Contains(got[0].Error(), want) {
			t.Errorf("%+v: %v, want %q", c, got, want)
		}
	}
}
