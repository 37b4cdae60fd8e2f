package e2e

import (
	"bytes"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// startLockedS3 runs a store whose bucket has versions and object lock, and returns a client with the servers' keys.
func startLockedS3(t *testing.T) (*s3, *minio.Client) {
	t.Helper()
	store := newS3(t)
	store.versions = t.TempDir()
	store.start()
	t.Cleanup(store.kill)
	keys, err := minio.New(store.addr, &minio.Options{Creds: credentials.NewStaticV4("id", "secret", ""), Region: "us-east-1"})
	if err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(time.Minute); ; { // the client pauses between its own retries
		err := keys.MakeBucket(t.Context(), "backups", minio.MakeBucketOptions{ObjectLocking: true})
		if err == nil {
			return store, keys
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

// rob overwrites every object, deletes it, and then tries to delete every earlier version for good. It returns how
// many of those versions the store has refused to delete. Each of the three steps has its own keys.
func rob(t *testing.T, writer, deleter, keys *minio.Client) (refused int) {
	t.Helper()
	ctx := t.Context()
	var versions []minio.ObjectInfo
	for v := range keys.ListObjectsIter(ctx, "backups", minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		if v.Err != nil {
			t.Fatal(v.Err)
		}
		versions = append(versions, v)
	}
	for _, v := range versions {
		if !v.IsLatest || v.IsDeleteMarker {
			continue
		}
		_, err := writer.PutObject(ctx, "backups", v.Key, strings.NewReader("pay"), 3, minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true})
		if err == nil {
			err = deleter.RemoveObject(ctx, "backups", v.Key, minio.RemoveObjectOptions{})
		}
		if err != nil {
			t.Fatalf("%s: %v", v.Key, err)
		}
	}
	for _, v := range versions {
		if keys.RemoveObject(ctx, "backups", v.Key, minio.RemoveObjectOptions{VersionID: v.VersionID, GovernanceBypass: true}) != nil {
			refused++
		}
	}
	return refused
}

// TestBackupsSurviveAThief: a thief with the servers' own keys destroys the cluster, and all that the bucket allows. A
// new cluster restores the volume and its snapshot. The first base is stored before the lock is set, so its chunks
// survive only because the server has extended their retention.
func TestBackupsSurviveAThief(t *testing.T) {
	t.Parallel()
	need(t, "nbdcopy", "nbdinfo", "qemu-io", "dd")
	store, keys := startLockedS3(t)
	dir := t.TempDir()
	content := func(s *server, export string) []byte {
		t.Helper()
		file := filepath.Join(dir, "copy")
		tool(t, "nbdcopy", "nbd://"+s.nbd+"/"+export, file)
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	run := func(s *server, args ...string) {
		t.Helper()
		if out := s.command(args...); out.code != 0 {
			t.Fatalf("%v: %v", args, out)
		}
	}
	settings := "every = \"1s\"\nprune = \"elsewhere\"\n"
	c := startCluster(t, setup{servers: []string{"a"}, size: "8MiB", tables: func(*server) string { return store.table() + settings }})
	a := c.servers[0]
	tool(t, "nbdcopy", randomFile(t, dir, "in", 5), a.uri("client=tools"))
	run(a, "backup", "wait", volumeName, "--timeout", "2m")
	run(a, "snapshot", "create", volumeName+"@monday")
	monday := content(a, volumeName+"%3Freadonly")
	settings += "lock = \"24h\"\n"
	c.rewrite(a)
	c.reload(a)
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 7 1M 64k", a.uri("client=tools"))
	run(a, "backup", "wait", volumeName, "--timeout", "2m")
	c.awaitVolume(a, time.Minute, "locked", func(v *client.VolumeStatus) bool {
		return v.Archive != nil && v.Archive.Lock != nil && v.Archive.Lock.Problem == "" && time.Until(v.Archive.Lock.Until) > 24*time.Hour
	})
	newest := content(a, volumeName+"%3Freadonly")
	a.kill()
	if rob(t, keys, keys, keys) == 0 {
		t.Fatal("the bucket has refused no deletion")
	}

	// The new cluster is given the robbed archive as its own, because only then can it open backups without restoring.
	b := startCluster(t, setup{servers: []string{"b"}, size: "1MiB", tables: func(*server) string { return store.table() }}).servers[0]
	out := b.command("backup", "list")
	hint := regexp.MustCompile(`--as-of ([^,]+)`).FindStringSubmatch(out.stdout)
	if hint == nil {
		t.Fatalf("no hint: %v", out)
	}
	run(b, "backup", "restore", "--all", "--as-of", hint[1])
	run(b, "backup", "restore", "old", "--source", volumeName+"@monday", "--as-of", hint[1])
	moving := fmt.Sprintf("nbd://%s/%s%%3Fbackup%%26as_of=%s", b.nbd, volumeName, hint[1])
	tool(t, "nbdinfo", "--map", moving)
	_, fixed, _ := strings.Cut(tool(t, "nbdinfo", moving), `export="`)
	fixed, _, _ = strings.Cut(fixed, `"`)
	for export, want := range map[string][]byte{
		volumeName + "%3Freadonly": newest,
		"old%3Freadonly":           monday,
		url.PathEscape(fixed):      newest,
	} {
		if !bytes.Equal(content(b, export), want) {
			t.Errorf("%s has another content", export)
		}
	}
}
