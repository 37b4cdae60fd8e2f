package cmdtest

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2"
)

// TwoVolumes returns the data directory of a stopped server with vol0 and vol1, and the uuid of vol0.
func TwoVolumes(t *testing.T) (data, uuid string) {
	t.Helper()
	return TwoVolumesWith(t, (*server.Server).Close)
}

// TwoVolumesWith is like TwoVolumes, but stops the server with end.
func TwoVolumesWith(t *testing.T, end func(*server.Server) error) (data, uuid string) {
	t.Helper()
	id := record.MustServerID("a")
	o := server.Options{Cluster: "lab", ID: id, DataDir: filepath.Join(t.TempDir(), "data"), Peers: "127.0.0.1:0",
		Servers: []server.ServerAddr{{ID: id, Addr: "127.0.0.1:0"}}}
	for _, name := range []string{"vol0", "vol1"} {
		o.Volumes = append(o.Volumes, volume.Options{Name: name, Size: 1 << 20, Servers: []record.ServerID{id}})
	}
	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for _, v := range s.Volumes() { // Connect waits until the volume is created
		c, err := v.Connect(t.Context(), volume.ClientInfo{Identity: "test", Addr: "test", Abort: func(error) {}})
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
	}
	st, _ := admin.New(s, admin.Options{}, plugs.All()...).Volume(t.Context(), "vol0")
	uuid = st.UUID
	if err := end(s); err != nil {
		t.Fatal(err)
	}
	return o.DataDir, uuid
}

// CorruptKey flips a bit in a volume's log state (prefix 'l') or in its named metadata (prefix 'm').
func CorruptKey(t *testing.T, data, uuid string, prefix byte, name string) {
	t.Helper()
	db, key := openAt(t, data, uuid, prefix, name)
	defer db.Close()
	stored, closer, err := db.Get(key)
	if err != nil {
		t.Fatalf("key %c %s %q: %v", prefix, uuid, name, err)
	}
	v := bytes.Clone(stored)
	closer.Close()
	v[len(v)/2] ^= 1
	if err := db.Set(key, v, pebble.Sync); err != nil {
		t.Fatal(err)
	}
}

// TruncateTable damages a volume's stored client map (the journal's metadata key "table") by replacing it with a single
// byte. A server writes that key with its first checkpoint.
func TruncateTable(t *testing.T, data, uuid string) {
	t.Helper()
	db, key := openAt(t, data, uuid, 'm', "table")
	defer db.Close()
	if err := db.Set(key, []byte{1}, pebble.Sync); err != nil {
		t.Fatal(err)
	}
}

// openAt opens the journal's database, and returns it with one of a volume's keys.
func openAt(t *testing.T, data, uuid string, prefix byte, name string) (db *pebble.DB, key []byte) {
	t.Helper()
	var id record.VolumeID
	if err := id.UnmarshalText([]byte(uuid)); err != nil {
		t.Fatal(err)
	}
	db, err := pebble.Open(datadir.JournalDir(data), &pebble.Options{FormatMajorVersion: pebble.FormatNewest})
	if err != nil {
		t.Fatal(err)
	}
	return db, slices.Concat([]byte{prefix}, id[:], []byte(name))
}

// ReadFile returns a file's content or fails the test.
func ReadFile(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}
