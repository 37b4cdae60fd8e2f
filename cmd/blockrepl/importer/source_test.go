package importer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
	"golang.org/x/sys/unix"
)

// sample returns a disk with 12 KiB of data: at its start, across its first MiB, and in its last byte.
func sample(size int) []byte {
	disk := make([]byte, size)
	copy(disk, "partition table")
	copy(disk[frontBytes-3:], "across")
	disk[size-1] = 1
	return disk
}

func write(t *testing.T, name string, content []byte) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func qemuImg(t *testing.T, args ...string) {
	if _, err := exec.LookPath("qemu-nbd"); err != nil {
		t.Skip(err)
	}
	if out, err := exec.Command("qemu-img", args...).CombinedOutput(); err != nil {
		t.Fatalf("qemu-img %v: %v: %s", args, err, out)
	}
}

// received is what a destination has been given.
type received struct {
	disk    []byte
	written int
	front   bool
}

func receive(ctx context.Context, from From, pipeBytes int64, meanwhile func()) (r received, err error) {
	s, err := Open(ctx, from)
	if err != nil {
		return r, err
	}
	defer s.Close()
	_, err = s.copyTo(destination{
		reserve: func(end int64) error {
			r.disk = append(r.disk, make([]byte, max(0, int(end)-len(r.disk)))...)
			return nil
		},
		put: func(off int64, data []byte) error {
			if r.front && off >= frontBytes {
				return errors.New("data follows the front")
			}
			r.written, r.front = r.written+copy(r.disk[off:], data), off < frontBytes
			return nil
		},
		read: func(int64) { meanwhile() },
	}, pipeBytes)
	return r, err
}

func checkCopy(t *testing.T, from From, want []byte) {
	t.Helper()
	r, err := receive(t.Context(), from, 0, func() {})
	if err != nil || !bytes.Equal(r.disk, want) || r.written > 5*blockrun.BlockBytes {
		t.Errorf("%s: got %d bytes, of which %d were written, and %v; want the %d of the disk, thin", from.Name, len(r.disk), r.written, err, len(want))
	}
}

func checkRefused(t *testing.T, from From, want string) {
	t.Helper()
	_, err := receive(t.Context(), from, 0, func() {})
	if f, ok := errors.AsType[*term.Failure](err); !ok || f.Code != term.ExitRefused || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want a refusal with %q", from.Name, err, want)
	}
}

func TestRawDisksOfOddSizesArriveThinWithTheirFrontLast(t *testing.T) {
	for _, disk := range [][]byte{{7}, sample(frontBytes + 4), sample(chunkBytes), sample(2*chunkBytes + 777)} {
		checkCopy(t, From{Name: write(t, "disk.img", disk)}, disk)
		checkCopy(t, From{Name: "-", Stdin: iotest.HalfReader(bytes.NewReader(disk))}, disk)
	}
	disk := append(sample(2*frontBytes), make([]byte, chunkBytes)...)
	sparse := write(t, "sparse", disk[:2*frontBytes])
	if err := os.Truncate(sparse, int64(len(disk))); err != nil {
		t.Fatal(err)
	}
	checkCopy(t, From{Name: sparse}, disk)
	checkCopy(t, From{Name: "-", Stdin: bytes.NewReader(disk)}, disk)
}

func TestNBDExportIsRead(t *testing.T) {
	disk := sample(chunkBytes + 4096)
	file, err := nbdtest.OpenFile(write(t, "disk", disk))
	if err != nil {
		t.Fatal(err)
	}
	server, err := nbd.NewServer(nbd.Options{Exports: nbdtest.Exports{"old disk": file}})
	if err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(t.TempDir(), "s")
	ln, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(t.Context(), ln)
	defer server.Close()
	checkCopy(t, From{Name: "nbd+unix:///old%20disk?socket=" + socket}, disk)
}

func TestImagesAreUnpacked(t *testing.T) {
	disk := sample(4 << 20)
	raw := write(t, "disk", disk)
	for _, kind := range [][]string{{"qcow2", "-c"}, {"vmdk", "-o", "subformat=streamOptimized"}, {"vdi"}, {"vpc", "-o", "subformat=fixed,force_size"}} {
		image := raw + ":" + kind[0]
		qemuImg(t, append([]string{"convert", raw, image, "-O"}, kind...)...)
		checkCopy(t, From{Name: image}, disk)
	}
}

func TestImageThatIsCutShortIsRefused(t *testing.T) {
	raw := write(t, "disk", bytes.Repeat([]byte{1}, 2<<20))
	qemuImg(t, "convert", "-O", "qcow2", raw, raw+".qcow2")
	if err := os.Truncate(raw+".qcow2", 1<<20); err != nil {
		t.Fatal(err)
	}
	checkRefused(t, From{Name: raw + ".qcow2"}, "damaged or incomplete")
}

func TestOtherFilesAreReadOnlyWithConsent(t *testing.T) {
	secret := sample(2 << 20)
	private := write(t, "private", secret)
	backed, data, flat := private+".backed", private+".data", private+".vmdk"
	qemuImg(t, "create", "-f", "qcow2", "-b", private, "-F", "raw", backed)
	qemuImg(t, "convert", "-O", "qcow2", "-o", "data_file="+data+"-file", private, data)
	qemuImg(t, "convert", "-O", "vmdk", "-o", "subformat=monolithicFlat", private, flat)
	for path, format := range map[string]string{backed: "qcow2", data: "qcow2", flat: "vmdk"} {
		checkRefused(t, From{Name: path}, "--external-files")
		checkRefused(t, From{Name: path, Format: format}, "--external-files")
		checkCopy(t, From{Name: path, ExternalFiles: true}, secret)
	}
	guest, err := os.ReadFile(backed)
	if err != nil {
		t.Fatal(err)
	}
	checkRefused(t, From{Name: write(t, "guest.raw", guest), ExternalFiles: true}, "--format raw")
	checkRefused(t, From{Name: "-", Stdin: bytes.NewReader(guest), ExternalFiles: true}, "--format raw")
	checkCopy(t, From{Name: backed, Format: Raw}, guest)
	if image, err := (&From{Name: "/dev/vg/guest", ExternalFiles: true}).isImage(guest[:512], nil, false); image || err == nil {
		t.Errorf("a device: got %t, %v; want a refusal", image, err)
	}
}

func TestUnknownCompressionAndDiskInUseAreRefused(t *testing.T) {
	checkRefused(t, From{Name: write(t, "disk.lz4", []byte("\x04\x22\x4d\x18rest"))}, "lz4 -dc")
	path := write(t, "disk", sample(2<<20))
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: 101, Len: 1}); err != nil {
		t.Fatal(err)
	}
	checkRefused(t, From{Name: path}, "in use")
}

func TestFrontIsWithheldFromACopyThatCannotBeWhole(t *testing.T) {
	disk := sample(2 << 20)
	path := write(t, "disk", disk)
	for want, c := range map[string]struct {
		from      From
		pipeBytes int64
	}{
		"ended after": {From{Stdin: bytes.NewReader(disk)}, 3 << 20},
		"more than":   {From{Stdin: bytes.NewReader(disk)}, 1 << 20},
		"timeout":     {From{Stdin: iotest.TimeoutReader(bytes.NewReader(disk))}, 0},
		"changed":     {From{Name: path}, 0},
	} {
		c.from.Name = cmp.Or(c.from.Name, "-")
		r, err := receive(t.Context(), c.from, c.pipeBytes, func() { os.WriteFile(path, append(disk, 1), 0o600) })
		os.WriteFile(path, disk, 0o600)
		if err == nil || !strings.Contains(err.Error(), want) || r.front {
			t.Errorf("got %v, and the front: %t; want %q without it", err, r.front, want)
		}
	}
}
