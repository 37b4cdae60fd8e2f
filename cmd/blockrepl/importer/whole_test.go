package importer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// noise returns a disk without zeroes that does not compress.
func noise(size int) []byte {
	disk := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(disk)
	return disk
}

func read(t *testing.T, path string) []byte {
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func overwrite(t *testing.T, path string, content []byte) {
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// checkWholeOrFails fails the test if the import succeeds with other content than want.
func checkWholeOrFails(t *testing.T, what string, from From, want []byte) {
	t.Helper()
	if r, err := receive(t.Context(), from, 0, func() {}); err == nil && !bytes.HasPrefix(r.disk, want) {
		t.Errorf("%s: imported %d bytes that are not the disk, and no error", what, len(r.disk))
	}
}

func checkWhole(t *testing.T, from From, want []byte) {
	t.Helper()
	if r, err := receive(t.Context(), from, 0, func() {}); err != nil || !bytes.HasPrefix(r.disk, want) {
		t.Fatalf("%s: got %d bytes and %v; want the %d of the disk", from.Name, len(r.disk), err, len(want))
	}
}

func TestNoCutFileOfAnImageIsImported(t *testing.T) {
	disk := noise(2 << 20)
	// Each image is made in a directory of its own. The last word is the file that is cut.
	for _, recipe := range []string{
		"convert -O qcow2 raw top; top",
		"convert -O qcow2 -c raw top; top",
		"convert -O qcow2 -o data_file=data raw top; data",
		"convert -O qed raw top; top",
		"convert -O vdi raw top; top",
		"convert -O vhdx -o block_size=1M raw top; top",
		"convert -O parallels raw top; top",
		"convert -O vpc raw top; top",
		"convert -O vmdk raw top; top",
		"convert -O vmdk -o subformat=streamOptimized raw top; top",
		"convert -O vmdk -o subformat=monolithicFlat raw top; top-flat",
		"convert -O vmdk -o subformat=twoGbMaxExtentSparse raw top; top-s001",
		"create -f qcow2 -b raw -F raw top; raw",
		"convert -O qcow2 raw base; create -f qcow2 -b base -F qcow2 mid; create -f qcow2 -b mid -F qcow2 top; base",
		"convert -O vmdk raw base; create -f vmdk -b base -F vmdk top; base",
	} {
		t.Run(recipe, func(t *testing.T) {
			dir := t.TempDir()
			t.Chdir(dir)
			overwrite(t, "raw", disk)
			steps := strings.Split(recipe, "; ")
			for _, step := range steps[:len(steps)-1] {
				qemuImg(t, strings.Fields(step)...)
			}
			from := From{Name: "top", ExternalFiles: true}
			checkWhole(t, from, disk)
			file := steps[len(steps)-1]
			whole := read(t, file)
			for _, missing := range []int{1000, len(whole) / 2} {
				overwrite(t, file, whole[:len(whole)-missing])
				checkWholeOrFails(t, fmt.Sprintf("without %d bytes", missing), from, disk)
			}
		})
	}
}

// Bug: the rest of the table read as "not allocated", and `qemu-img check` passed.
func TestImageThatIsCutWithinATableIsRefused(t *testing.T) {
	disk := append(make([]byte, 2<<20), noise(1<<20)...) // the first entries of each table are empty
	raw := write(t, "disk", disk)
	const cluster = 64 << 10
	for format, lengths := range map[string][]int{"qcow2": {3 * cluster, 4*cluster + 8}, "parallels": {64 + 4}} {
		image := raw + "." + format
		qemuImg(t, "convert", "-O", format, raw, image)
		checkWhole(t, From{Name: image}, disk)
		whole := read(t, image)
		for _, length := range lengths {
			overwrite(t, image, whole[:length])
			checkRefused(t, From{Name: image}, "ends before its tables do")
		}
	}
}

func TestGrownImageOnARawDiskWithATableIsImported(t *testing.T) {
	disk := withMBR(noise(2<<20), 2<<20)
	raw := write(t, "base", disk)
	qemuImg(t, "create", "-f", "qcow2", "-b", raw, "-F", "raw", raw+".qcow2", "4M")
	checkWhole(t, From{Name: raw + ".qcow2", ExternalFiles: true}, disk)
}

// withMBR gives a disk one partition that ends at the given byte.
func withMBR(disk []byte, end int) []byte {
	clear(disk[:4096])
	disk[446+4] = 0x83
	binary.LittleEndian.PutUint32(disk[446+12:], uint32(end/512))
	copy(disk[510:], "\x55\xaa")
	return disk
}

func TestRawDiskThatIsSmallerThanItsTableNeedsConsent(t *testing.T) {
	disk := withMBR(make([]byte, 2<<20), 4<<20)
	path := write(t, "disk.img", disk)
	checkRefused(t, From{Name: path}, "its partition table needs 4194304")
	checkCopy(t, From{Name: path, AcceptIncomplete: true}, disk)
}

func TestImageThatCannotBeCheckedNeedsConsent(t *testing.T) {
	disk := sample(2 << 20)
	raw := write(t, "disk", disk)
	qemuImg(t, "convert", "-O", "qcow", raw, raw+".old")
	checkRefused(t, From{Name: raw + ".old"}, "--accept-incomplete")
	checkCopy(t, From{Name: raw + ".old", AcceptIncomplete: true}, disk)
}

// editVHD changes both copies of a VHD's footer.
func editVHD(t *testing.T, path string, edit func(footer []byte)) {
	content := read(t, path)
	for _, footer := range [][]byte{content[:512], content[len(content)-512:]} {
		if !bytes.HasPrefix(footer, []byte(vhdMagic)) {
			continue
		}
		edit(footer)
		clear(footer[64:68])
		sum := uint32(0)
		for _, b := range footer {
			sum += uint32(b)
		}
		binary.BigEndian.PutUint32(footer[64:], ^sum)
	}
	overwrite(t, path, content)
}

func TestVHDOfAzureKeepsItsEnd(t *testing.T) {
	disk := sample(4 << 20)
	raw := write(t, "disk", disk)
	for _, kind := range []string{"fixed", "dynamic"} {
		vhd := raw + kind + ".vhd"
		qemuImg(t, "convert", "-O", "vpc", "-o", "force_size,subformat="+kind, raw, vhd)
		editVHD(t, vhd, func(footer []byte) {
			copy(footer[28:], "wa\x00\x00")
			copy(footer[56:], []byte{0, 120, 4, 17}) // cylinders, heads and sectors, rounded down
		})
		checkCopy(t, From{Name: vhd}, disk)
		checkCopy(t, From{Name: vhd, Format: "VHD"}, disk)
	}
}

func TestPartsOfADiskAreRefused(t *testing.T) {
	raw := write(t, "disk", noise(2<<20))
	qemuImg(t, "convert", "-O", "vpc", raw, raw+".vhd")
	editVHD(t, raw+".vhd", func(footer []byte) { footer[63] = 4 })
	checkRefused(t, From{Name: raw + ".vhd"}, "differencing VHD")

	qemuImg(t, "convert", "-O", "vmdk", "-o", "subformat=monolithicFlat", raw, raw+".vmdk")
	descriptor := string(read(t, raw+".vmdk"))
	for want, text := range map[string]string{
		"since a snapshot": strings.Replace(descriptor, "parentCID=ffffffff", "parentCID=12345678", 1),
		"reads only":       strings.Replace(descriptor, "RW ", "RW 2048 ZERO\nRW ", 1),
		"byte order mark":  "\ufeff" + descriptor,
	} {
		overwrite(t, raw+".vmdk", []byte(text))
		checkRefused(t, From{Name: raw + ".vmdk", ExternalFiles: true}, want)
	}
}

func TestFailedDownloadsAreRefused(t *testing.T) {
	page := []byte("\n<!DOCTYPE html><title>Moved</title>")
	checkRefused(t, From{Name: write(t, "debian.img", page)}, "web page")
	checkRefused(t, From{Name: "-", Stdin: bytes.NewReader(page)}, "web page")
	checkRefused(t, From{Name: write(t, "debian.img", []byte("404: Not Found"))}, `"404: Not Found"`)
	long := "<!-- a portal -->\n<html>" + strings.Repeat("<p>Sign in</p>\n", headBytes)
	checkRefused(t, From{Name: write(t, "debian.img", []byte(long))}, "a text that begins with")
	checkRefused(t, From{Name: write(t, "half.VHD", sample(2<<20))}, "named like a .vhd image")
	checkCopy(t, From{Name: write(t, "esxi-flat.vmdk", sample(2<<20))}, sample(2<<20))
	checkCopy(t, From{Name: write(t, "debian.qcow2", page), Format: "RAW"}, page)
}

func TestFileThatIsOpenForWritingIsRefused(t *testing.T) {
	base := write(t, "base", sample(2<<20))
	qemuImg(t, "create", "-f", "qcow2", "-b", base, "-F", "raw", base+".qcow2")
	f, err := os.OpenFile(base, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	checkRefused(t, From{Name: base}, "a program has it open for writing")
	checkRefused(t, From{Name: base + ".qcow2", ExternalFiles: true}, "a program has it open for writing")
}

func TestFileBehindALoopDeviceIsRefused(t *testing.T) {
	path := write(t, "disk", sample(2<<20))
	out, err := exec.Command("losetup", "--find", "--show", path).Output()
	if err != nil {
		t.Skipf("needs root and a loop device: %v", err)
	}
	loop := strings.TrimSpace(string(out))
	defer exec.Command("losetup", "--detach", loop).Run()
	checkRefused(t, From{Name: path}, loop)
}

func TestImageThatChangesDuringTheCopyFails(t *testing.T) {
	raw := write(t, "disk", sample(2<<20))
	qemuImg(t, "convert", "-O", "qcow2", raw, raw+".qcow2")
	longer := append(read(t, raw+".qcow2"), 0)
	r, err := receive(t.Context(), From{Name: raw + ".qcow2"}, 0, func() { overwrite(t, raw+".qcow2", longer) })
	if err == nil || !strings.Contains(err.Error(), "changed") || r.front {
		t.Errorf("got %v, and the front: %t; want an error about the change", err, r.front)
	}
}

func TestLargeSectorsAreNamed(t *testing.T) {
	for at, want := range map[int]int{512: 0, 4096: 1} {
		disk := make([]byte, 1<<20)
		copy(disk[at:], "EFI PART")
		for _, from := range []From{{Name: write(t, "disk", disk)}, {Name: "-", Stdin: bytes.NewReader(disk)}} {
			s, err := Open(t.Context(), from)
			if err != nil {
				t.Fatal(err)
			}
			s.Close()
			if len(s.Warnings) != want {
				t.Errorf("%s with a GPT at byte %d: got the warnings %q, want %d", from.Name, at, s.Warnings, want)
			}
		}
	}
}

// packers compress, by the ending of the file. The xz blocks are small, so that a cut can fall between two of them.
var packers = map[string]func(io.Writer) (io.WriteCloser, error){
	".gz":  func(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil },
	".zst": func(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) },
	".xz": func(w io.Writer) (io.WriteCloser, error) {
		return xz.WriterConfig{BlockSize: 1 << 18, DictCap: 4096}.NewWriter(w)
	},
}

func pack(t *testing.T, ending string, content []byte) []byte {
	var packed bytes.Buffer
	w, err := packers[ending](&packed)
	if err == nil {
		_, err = w.Write(content)
	}
	if err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	return packed.Bytes()
}

func TestCompressedDisksAndImagesAreUnpacked(t *testing.T) {
	disk := sample(2 << 20)
	raw := write(t, "disk", disk)
	qemuImg(t, "convert", "-O", "qcow2", raw, raw+".qcow2")
	qemuImg(t, "convert", "-O", "vpc", "-o", "subformat=fixed,force_size", raw, raw+".vhd")
	temporary := t.TempDir()
	t.Setenv("TMPDIR", temporary)
	for ending := range packers {
		for name, content := range map[string][]byte{"disk.raw": disk, "disk.img": read(t, raw+".qcow2"), "disk.vhd": read(t, raw+".vhd")} {
			checkCopy(t, From{Name: write(t, name+ending, pack(t, ending, content))}, disk)
		}
		checkCopy(t, From{Name: "-", Stdin: bytes.NewReader(pack(t, ending, disk))}, disk)
	}
	packed := pack(t, ".gz", disk)
	checkCopy(t, From{Name: write(t, "disk.gz", packed), Format: Raw}, packed)
	checkRefused(t, From{Name: write(t, "guest.raw.gz", pack(t, ".gz", read(t, raw+".qcow2")))}, "gzip -dk")
	if left, _ := os.ReadDir(temporary); len(left) > 0 {
		t.Errorf("the temporary files %v are left", left)
	}
}

func TestCompressedDataThatIsCutAnywhereFails(t *testing.T) {
	for ending, compression := range map[string]string{".gz": "gzip", ".zst": "zstd", ".xz": "xz"} {
		packed := pack(t, ending, append(make([]byte, 1<<18), 1))
		for n := 6; n <= len(packed); n++ { // fewer bytes than that are not recognized as compressed
			r, err := unpackers[compression](bytes.NewReader(packed[:n]))
			if err == nil {
				_, err = io.Copy(io.Discard, r)
			}
			if whole := n == len(packed); (err == nil) != whole {
				t.Errorf("%d of %d bytes of %s: got %v", n, len(packed), compression, err)
			}
		}
	}
}

func TestBlockSizesOfAnNBDServerAreObeyed(t *testing.T) {
	if _, err := exec.LookPath("nbdkit"); err != nil {
		t.Skip(err)
	}
	disk := sample(2 << 20)
	socket := filepath.Join(t.TempDir(), "s")
	server := exec.CommandContext(t.Context(), "nbdkit", "-f", "-r", "-U", socket, "--filter=blocksize-policy", "file", write(t, "disk", disk),
		"blocksize-minimum=4096", "blocksize-preferred=4096", "blocksize-maximum=8192", "blocksize-error-policy=error")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Wait() })
	conn, err := awaitSocket(t.Context(), socket)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
	from := From{Name: "nbd+unix:///?socket=" + socket}
	checkCopy(t, from, disk)
	s, err := Open(t.Context(), from)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	got := make([]byte, 6)
	if _, err := s.disk.ReadAt(got, frontBytes-3); err != nil || string(got) != "across" {
		t.Errorf("a read across two blocks: got %q, %v", got, err)
	}
}
