package commands

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() {
	addLines("volume clone db@none odd",
		"volume import $TMP/disk.raw imported --servers none",
		"volume import $TMP/disk.raw db",
		"volume import $TMP/none odd",
	)
	// These rows have no line, because the command needs a daemon for the data.
	operationGroups = append(operationGroups, operationGroup{"imports", sceneCalled("healthy"), []operationRow{{
		request: `POST /v1/volumes/db/begin-import {"size_bytes":1048576}`,
		refusal: client.CauseExists,
	}, {
		request: `POST /v1/volumes/vm/begin-import {"size_bytes":1048576,"servers":["a"]}`,
	}, {
		request: `POST /v1/volumes/vm.partial/finish-import?uuid=${UUID_vm.partial} {"label":"web","receipt":"filled-${UUID_vm.partial}"}`,
	}}})
}

// strictPair runs the servers a and b, which admit only the NBD client db1, by TLS. It returns the peer address of a, and
// the NBD address of b.
func strictPair(t *testing.T, pki string) (peers string, nbd client.Addr) {
	dir, tables := t.TempDir(), ""
	for _, id := range []string{"b", "a"} {
		peers = porttest.Reserve(t)
		tables += fmt.Sprintf("[[server]]\nid = %q\naddr = %q\n", id, peers)
	}
	for _, id := range []string{"a", "b"} {
		own, keys := filepath.Join(dir, id), filepath.Join(pki, "server-"+id)
		text := fmt.Sprintf("cluster = \"lab\"\nid = %q\ndata = %q\nnbd = [\"unix:%[2]s.nbd\"]\nadmin = \"unix:%[2]s.admin\"\n%s[[nbd_tls.client]]\nname = \"db1\"\naccess = \"read-write\"\n", id, own, tables)
		if err := os.WriteFile(own+".toml", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		ended := make(chan int)
		var errs bytes.Buffer
		go func() { // exits when the test's context is cancelled
			ended <- run(t.Context(), []string{"blockrepl", "serve", "--config", own + ".toml", "--peer-tls-certificates", keys, "--nbd-tls", "require", "--nbd-tls-certificates", keys}, io.Discard, &errs)
		}()
		t.Cleanup(func() {
			if code := <-ended; code != term.ExitOK {
				t.Errorf("serve: exit %d: %s", code, &errs)
			}
		})
		awaitAdmin(t, "unix:"+own+".admin")
	}
	runUntil(t, "vol", "volume", "create", "vol", "1MiB", "--dry-run", "--admin", "unix:"+filepath.Join(dir, "a.admin"))
	return peers, client.Addr("unix:" + filepath.Join(dir, "b.nbd"))
}

func TestImportByAnAdminsCertificateAtAServerWithoutACopy(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-server", "b=h", "--for-client", "db1", "--for-admin", "eve", "--for-viewer", "wall")
	host, nbd := strictPair(t, pki)
	expect := func(stdin io.Reader, line string, code int, want string) string {
		t.Helper()
		var out bytes.Buffer
		args := strings.Fields(line + " --host " + host)
		if !strings.Contains(line, "--certificates") {
			args = append(args, "--certificates", pki+"/admin-eve")
		}
		if got := Run(t.Context(), args, Env{Stdin: stdin, Stdout: &out, Stderr: &out}); got != code || !strings.Contains(out.String(), want) {
			t.Fatalf("%s: exit %d, want %d with %q: %s", line, got, code, want, &out)
		}
		return out.String()
	}
	disk := bytes.Repeat([]byte("odd"), 1<<20+1)
	clear(disk[1<<20 : 2<<20])
	const command = "volume import - vm --servers b --iops 50 --label web --accept-incomplete"

	expect(bytes.NewReader(disk), "volume import - vm", term.ExitRefused, "add --size")

	expect(bytes.NewReader(disk), command+" --certificates "+pki+"/view-wall", term.ExitRefused, "certificate of wall")
	expect(bytes.NewReader(disk), command+" --dry-run", term.ExitOK, "vm would hold standard input")
	expect(io.MultiReader(bytes.NewReader(disk), iotest.ErrReader(errors.New("torn"))), command, term.ExitError, "blockrepl volume remove vm.partial")
	expect(nil, "snapshot create vm.partial@half", term.ExitRefused, "only a part of its content")
	expect(nil, "volume show vm", term.ExitError, "it has vm.partial")
	expect(bytes.NewReader(disk), command, term.ExitOK, "vm.partial is deleted")
	expect(bytes.NewReader(disk), command, term.ExitRefused, "an import replaces nothing")
	expect(nil, "volume create other.partial 1MiB", term.ExitOK, "")
	expect(bytes.NewReader(disk), "volume import - other --size 4MiB", term.ExitRefused, "no unfinished import")

	conf, err := client.LoadTLS(pki + "/client-db1")
	if err != nil {
		t.Fatal(err)
	}
	volume, err := (&client.Opener{TLS: conf}).Open(t.Context(), "vm", nbd)
	if err != nil {
		t.Fatal(err)
	}
	defer volume.Close()
	want := append(disk, make([]byte, 509)...)
	got := make([]byte, len(want)+1)
	if n, err := volume.ReadAt(got, 0); err != io.EOF || !bytes.Equal(got[:n], want) {
		t.Errorf("read %d bytes and %v; want the disk, and zeroes up to byte %d", n, err, len(want))
	}

	expect(nil, "snapshot create vm@first", term.ExitOK, "")
	expect(nil, "volume show vm", term.ExitOK, "1 connection at b: db1")
	var shown shownVolume
	if err := json.Unmarshal([]byte(expect(nil, "volume show vm --json", term.ExitOK, "")), &shown); err != nil {
		t.Fatal(err)
	}
	if o := shown.Options; o["iops"] != "50" || o["label"] != "web" || o["servers"] != "b" || len(shown.Snapshots) != 1 {
		t.Errorf("volume show: got %v and %v", o, shown.Snapshots)
	}

	admin, err := client.NewRemote(client.Addr(host), pki+"/admin-eve")
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	for _, name := range []string{"vm", "vm.partial"} {
		if _, err := admin.Import(t.Context(), name, shown.UUID, func(put func(int64, []byte) error) error { return put(0, []byte{1}) }); err == nil {
			t.Errorf("an import wrote to the finished volume, as %s", name)
		}
	}

	huge, err := admin.Create(t.Context(), "huge.partial", client.CreateRequest{SizeBytes: 8 << 40, Servers: []string{"b"}, IgnoreSpace: true})
	if err == nil {
		_, err = admin.ImportReserving(t.Context(), huge.Volume, huge.UUID, huge.SizeBytes, func(put func(int64, []byte) error) error { return put(0, []byte{1}) })
	}
	if err == nil || !strings.Contains(err.Error(), "for the volume's data") {
		t.Errorf("an import of more data than the disk holds: got %v", err)
	}

	expect(nil, "cert revoke db1 --dir "+pki, term.ExitOK, "")
	if list := strings.Join(strings.Fields(expect(nil, "cert list --dir "+pki, term.ExitOK, "")), " "); !strings.Contains(list, "db1 client revoked") || !strings.Contains(list, "b server valid") {
		t.Errorf("cert list: %s", list)
	}
}

func TestSwitchTakesYesAndNo(t *testing.T) {
	for word, want := range map[string]string{"--shared": "yes", "--shared=yes": "yes", "--shared=true": "yes", "--shared=No": "no", "--shared=perhaps": ""} {
		var got option.Values
		app := &cli.App{Flags: optionFlags(option.Any, nil), Action: func(c *cli.Context) (err error) {
			got, err = readOptions(c, option.Any)
			return err
		}}
		if err := app.Run([]string{"blockrepl", word}); got[option.Shared] != want || (err == nil) != (want != "") {
			t.Errorf("%s: got %v and %v, want shared=%s", word, got, err, want)
		}
	}
}
