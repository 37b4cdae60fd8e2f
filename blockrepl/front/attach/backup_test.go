package attach

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
)

// archiveSector fills the first sector of vol0 with a byte, and waits until that is the newest backup.
func (r *testServer) archiveSector(b byte) []byte {
	r.t.Helper()
	sector := bytes.Repeat([]byte{b}, sectorBytes)
	disk, err := (&client.Opener{Client: "writer"}).Open(r.t.Context(), "vol0", r.addr)
	if err != nil {
		r.t.Fatal(err)
	}
	defer disk.Close()
	if _, err := disk.WriteAt(sector, 0); err != nil {
		r.t.Fatal(err)
	}
	tick, got := time.Tick(100*time.Millisecond), make([]byte, sectorBytes)
	for end := time.Now().Add(cmdtest.Timeout); !bytes.Equal(got, sector); <-tick {
		if time.Now().After(end) {
			r.t.Fatalf("the backup begins with %d, want %d: %v", got[0], b, err)
		}
		var backup *client.Disk
		if backup, err = (&client.Opener{Backup: true}).Open(r.t.Context(), "vol0", r.addr); err == nil {
			_, err = backup.ReadAt(got, 0)
			backup.Close()
		}
	}
	return sector
}

// A device outlives an upgrade of the command, so every later version must adopt this identifier.
func TestPinInABackendIdentifierOfRelease050IsRead(t *testing.T) {
	const pin = "01020300-0000-0000-0000-000000000000~17~42"
	k := newFakeKernel(t)
	k.put("sys/nbd0/backend", "blockrepl:vol0?backup&at=-7d:db1\t"+pin+"\n")
	a := &attachment{device: k.device(), Options: Options{Volume: "vol0", Client: "db1", Backup: true, At: "-7d"}}
	found := a.adoptBackend()
	a.inherit()
	if found != a.backend() || a.moment() != pin {
		t.Errorf("the device has %q, and the command expects %q and asks for %q", found, a.backend(), a.moment())
	}
}

func TestAttachedBackupKeepsItsMoment(t *testing.T) {
	t.Parallel() // it mostly waits for the server's rounds
	file := filepath.Join(t.TempDir(), "blockrepl.toml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "[archive]\nurl = \"file://%s\"\nevery = \"1s\"\n", t.TempDir()), 0o600); err != nil {
		t.Fatal(err)
	}
	r := startServer(t, "--config", file)
	old, backup := r.archiveSector(1), func(a *attachment) { a.Backup = true }
	k := newFakeKernel(t)
	wantSector := func(when string, want []byte) {
		t.Helper()
		if got := k.read(0); !bytes.Equal(got, want) {
			t.Errorf("%s the device begins with %d, want %d", when, got[0], want[0])
		}
	}
	p := k.attachAs(backup, false, r.addr)
	p.awaitLine("backup of vol0 as it was at ")
	p.awaitLine("is vol0?backup at " + string(r.addr))
	if err := k.write(0); err == nil || !strings.Contains(err.Error(), "NBD error 1") {
		t.Errorf("a write to a backup: %v", err)
	}
	newer := r.archiveSector(2)
	k.die()
	p.awaitLine("continues at")
	wantSector("after a reconnect", old)

	k.others(func() { k.openers = 1 })
	p.stop()
	p.wait()
	k.others(k.drop)
	p = k.attachAs(backup, false, r.addr)
	p.awaitLine("is vol0?backup")
	wantSector("after a restart of the command", old)

	k = newFakeKernel(t)
	p = k.attachAs(func(a *attachment) { a.Backup, a.Writable = true, true }, false, r.addr)
	p.awaitLine("is vol0?backup, and can be written to")
	wantSector("with a layer", newer)
	if err := k.writeData(0, old); err != nil {
		t.Fatal(err)
	}
	wantSector("after a write to the layer", old)

	_, text := newFakeKernel(t).attachAs(func(a *attachment) { a.Backup, a.Volume = true, "vol1" }, false, r.addr).wait()
	if !strings.Contains(text, "has no volume") {
		t.Errorf("a volume that the archive lacks: %s", text)
	}
}
