package disks

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

// mountedAt is a host on which one directory seems to have a file system of its own.
type mountedAt struct {
	Host
	point string
}

func (h mountedAt) Space(dir string) (Space, error) {
	space, err := h.Host.Space(dir)
	if err == nil && strings.HasPrefix(dir+"/", h.point+"/") {
		space.FileSystem = 1 << 60
	}
	return space, err
}

func TestNewDiskIsNotUsedUntilItsLineInFstabIsMounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, list := onFiles(t)
		dir, tables := list[0].Path, t.TempDir()
		real, err := filepath.EvalSymlinks(dir)
		must(t, err)
		o.Mounts = MountTables{filepath.Join(tables, "fstab"), filepath.Join(tables, "mountinfo")}
		must(t, os.WriteFile(o.Mounts.Wanted, []byte("LABEL=root / ext4 defaults\nLABEL=new "+dir+"/ xfs nofail\n#LABEL=old "+list[1].Path+" xfs nofail\n"), 0o600))
		for _, c := range []struct {
			mounts string
			want   State
		}{{"", Missing}, {"40 1 8:16 / " + real + " rw - xfs /dev/sdb rw\n", OK}} {
			must(t, os.WriteFile(o.Mounts.Present, []byte(c.mounts), 0o600))
			s := start(t, o, list)
			first, _ := s.Get(list[0].Name)
			second, _ := s.Get(list[1].Name)
			s.Close()
			if names, _ := os.ReadDir(dir); first.State != c.want || second.State != OK || c.want != OK && len(names) > 0 {
				t.Errorf("got %+v with the files %v, and %+v; want %s and ok", first.Condition, names, second.Condition, c.want)
			}
		}
	})
}

// Bug: nothing warned, and later the advice was to mount the mounted disk, or to declare it replaced.
func TestBareMountPointIsWarnedOfAndNamedWhenAMountHidesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, above := range []bool{false, true} {
			o, list := onFiles(t)
			var log bytes.Buffer
			point := list[0].Path
			if list = list[:1]; above {
				list[0].Path = filepath.Join(point, "images")
				must(t, os.Mkdir(list[0].Path, 0o700))
			}
			o.Logger = slog.New(slog.NewTextHandler(&log, nil))
			start(t, o, list).Close()
			if !strings.Contains(log.String(), "is its drive mounted?") {
				t.Errorf("the log has no warning: %s", &log)
			}
			must(t, os.Rename(point, point+".hidden"))
			must(t, os.Mkdir(point, 0o700))
			o.Host = mountedAt{o.Host, point}
			d, _ := start(t, o, list).Get(list[0].Name)
			if d.State != Missing || !strings.Contains(d.Why, "hidden beneath") || !strings.Contains(d.Next.Text, "umount "+point+" ") || strings.Contains(d.Next.Text, markerName) {
				t.Errorf("mounted above the disk: %v; got %+v", above, d.Condition)
			}
		}
	})
}

func TestListOfBareDisksOfVersion1IsRead(t *testing.T) {
	o, _ := onFiles(t)
	o.DataDir = "testdata/v1"
	if got := newSet(o).readBare(); !slices.Equal(got, []string{"0123456789ab"}) {
		t.Errorf("got %q", got)
	}
}

func TestMountPointsAndLabeledDirectoriesAreDiscovered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, _ := onFiles(t)
		root := t.TempDir()
		for _, name := range []string{"bare", "labeled", "mounted"} {
			must(t, os.Mkdir(filepath.Join(root, name), 0o700))
		}
		must(t, WriteSealed(o.Host, filepath.Join(root, "labeled", labelName), label{"lab", "b", "nvme1", "0123456789ab"}))
		var got []string
		found, err := Discover(mountedAt{o.Host, filepath.Join(root, "mounted")}, root)
		must(t, err)
		for _, c := range found {
			got = append(got, filepath.Base(c.Path)+":"+c.Server)
		}
		if want := []string{"labeled:b", "mounted:"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
