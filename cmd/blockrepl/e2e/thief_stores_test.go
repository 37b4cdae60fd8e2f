package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/lifecycle"
)

// inThievesManual returns what the pattern's group matches in docs/backup/thieves.md.
func inThievesManual(t *testing.T, pattern string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/backup/thieves.md")
	found := regexp.MustCompile(pattern).FindSubmatch(page)
	if found == nil {
		t.Fatalf("the manual has no %s: %v", pattern, err)
	}
	return string(found[1])
}

// realStore is the bucket "backups" in the store that .ci/stores has started.
type realStore struct {
	t              *testing.T
	kind, endpoint string
	owner          *minio.Client
	statements     []map[string]any // of the bucket's policy
}

func (s *realStore) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *realStore) client(keys credentials.Value) *minio.Client {
	c, err := minio.New(strings.TrimPrefix(s.endpoint, "http://"),
		&minio.Options{Creds: credentials.NewStaticV4(keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken), Region: "us-east-1"})
	s.must(err)
	return c
}

func ownersKeys() credentials.Value {
	return credentials.Value{AccessKeyID: os.Getenv("AWS_ACCESS_KEY_ID"), SecretAccessKey: os.Getenv("AWS_SECRET_ACCESS_KEY")}
}

// makeBucket creates the bucket with object lock and the manual's lifecycle rule. c waits for the store.
func (s *realStore) makeBucket(c *cluster) {
	ctx := s.t.Context()
	s.owner = s.client(ownersKeys())
	c.await(3*time.Minute, "the store takes objects", func() (bool, string) {
		made := s.owner.MakeBucket(ctx, "backups", minio.MakeBucketOptions{ObjectLocking: true})
		if exists, _ := s.owner.BucketExists(ctx, "backups"); !exists { // at SeaweedFS, the upload could create a bucket without lock
			return false, fmt.Sprint(made)
		}
		_, err := s.owner.PutObject(ctx, "backups", "ready", strings.NewReader("1"), 1, minio.PutObjectOptions{SendContentMd5: true})
		return err == nil, fmt.Sprint(made, err)
	})
	var rules lifecycle.Configuration
	s.must(xml.Unmarshal([]byte(inThievesManual(s.t, "(?s)```xml\n(.*?)```")), &rules))
	s.must(s.owner.SetBucketLifecycle(ctx, "backups", &rules))
}

// grant gives a user the actions in these rows of the manual's table. It returns a client and the archive's URL for that user.
// It omits the actions after a semicolon, which are optional and limited to some objects.
func (s *realStore) grant(user string, rows ...string) (*minio.Client, string) {
	var statements []map[string]any
	for _, row := range rows {
		for _, action := range regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(inThievesManual(s.t, `\n\| `+row+` \|([^;\n]*)`), -1) {
			allow := map[string]any{"Effect": "Allow", "Action": []string{"s3:" + action[1]}, "Resource": []string{"arn:aws:s3:::backups", "arn:aws:s3:::backups/*"}}
			switch {
			case s.kind == "ceph":
				allow["Principal"] = map[string]any{"AWS": []string{"arn:aws:iam:::user/" + user}}
			case s.kind == "seaweedfs":
				allow["Principal"] = "arn:aws:iam::*:user/" + user
			case action[1] == "PutObjectRetention":
				allow["Condition"] = json.RawMessage(inThievesManual(s.t, `"Condition": (.*)`))
			}
			statements = append(statements, allow)
		}
	}
	policy := func(statements []map[string]any) string {
		text, err := json.Marshal(map[string]any{"Version": "2012-10-17", "Statement": statements})
		s.must(err)
		return string(text)
	}
	keys := ownersKeys()
	if s.kind == "minio" {
		role, err := credentials.NewSTSAssumeRole(s.endpoint, credentials.STSAssumeRoleOptions{AccessKey: keys.AccessKeyID, SecretKey: keys.SecretAccessKey, Policy: policy(statements)})
		s.must(err)
		keys, err = role.GetWithContext(nil)
		s.must(err)
	} else {
		keys.AccessKeyID = user
		s.statements = append(s.statements, statements...)
		s.must(s.owner.SetBucketPolicy(s.t.Context(), "backups", policy(s.statements)))
	}
	file := filepath.Join(s.t.TempDir(), user)
	s.must(os.WriteFile(file, fmt.Appendf(nil, "aws_access_key_id = %s\naws_secret_access_key = %s\naws_session_token = %s\n", keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken), 0o600))
	return s.client(keys), fmt.Sprintf("s3://backups/lab?endpoint=%s&credentials=%s", s.endpoint, file)
}

// TestThiefAtARealStore follows docs/backup/thieves.md, with a shorter lock. The servers extend their locks. Then a thief
// overwrites and deletes all objects, and the store's owner deletes every version that the store lets go. A new cluster
// restores the states from before and after the extension, with keys that may only read. It also gets back a project, and a
// clone that shares its origin's backup.
func TestThiefAtARealStore(t *testing.T) {
	store := &realStore{t: t, kind: os.Getenv("BLOCKREPL_TEST_STORE"), endpoint: os.Getenv("BLOCKREPL_TEST_S3")}
	if store.kind == "" {
		t.Skip("runs only under .ci/stores")
	}
	need(t, "nbdcopy")
	ctx, dir := t.Context(), t.TempDir()
	key, file := filepath.Join(dir, "key"), filepath.Join(dir, "content")
	store.must(os.WriteFile(key, fmt.Appendf(nil, "%064x\n", 7), 0o600))
	run := func(s *server, args ...string) {
		t.Helper()
		if out := s.command(args...); out.code != 0 {
			t.Fatalf("%v: %v", args, out)
		}
	}
	c := startCluster(t, setup{size: "2MiB", defaults: true})
	m := c.master()
	store.makeBucket(c)
	servers, serversURL := store.grant("servers", "servers", "servers with `lock`")
	pruner, prunerURL := store.grant("pruner", "servers that prune, and `backup prune`")
	_, readerURL := store.grant("reader", "restores and standbys", "`--as-of`")
	content := make([]byte, 2<<20)
	write := func(n int) []byte {
		rand.Read(content[:n])
		store.must(os.WriteFile(file, content[:n], 0o600))
		tool(t, "nbdcopy", file, m.uri("client=tools"))
		return bytes.Clone(content)
	}
	backUp := func() { run(m, "backup", "wait", volumeName, "--timeout", "2m") }

	monday := write(len(content))
	settings := strings.Fields(inThievesManual(t, `blockrepl (backup archive set .*) lock=\w+`))
	run(m, append(settings, serversURL, "key="+key, "every=1s", "lock=1min", "--yes")...)
	backUp()
	run(m, "snapshot", "create", volumeName+"@monday")
	backUp()
	run(m, "project", "create", "shop", "--volumes", "shop.*", "--quota", "1GiB")
	run(m, "volume", "clone", volumeName+"@monday", "shop.twin")
	run(m, "backup", "wait", "shop.twin", "--timeout", "2m")
	early := write(128 << 10)
	backUp()
	earlyTime := time.Now()
	c.await(3*time.Minute, "the locks are extended", func() (bool, string) {
		out := m.command("backup", "status", "--json")
		extended := 0
		for _, found := range regexp.MustCompile(`"until": *(".*?")`).FindAllStringSubmatch(out.stdout, -1) {
			var until time.Time
			store.must(until.UnmarshalJSON([]byte(found[1])))
			if until.Sub(earlyTime) > 2*time.Minute { // no earlier lock lasts so long
				extended++
			}
		}
		return out.code == 0 && extended >= 2 && strings.Contains(out.stdout, `"shares_origin"`), out.String()
	})
	if out := cli(t, "backup", "prune", "--keep", "30d", "--key", key, "--archive", prunerURL); out.code != 0 {
		t.Errorf("prune: %v", out)
	}
	newest := write(64 << 10) // no extension has seen this log segment
	backUp()
	for _, s := range c.servers {
		s.kill()
	}

	if servers.RemoveObject(ctx, "backups", "ready", minio.RemoveObjectOptions{}) == nil {
		t.Error("the servers' keys can delete")
	}
	if store.kind == "minio" {
		decade := minio.PutObjectOptions{SendContentMd5: true, Mode: minio.Compliance, RetainUntilDate: time.Now().AddDate(10, 0, 0)}
		if _, err := servers.PutObject(ctx, "backups", "ready", strings.NewReader("1"), 1, decade); err == nil {
			t.Error("the servers' keys can lock an object for ten years")
		}
	}
	if rob(t, servers, pruner, store.owner) == 0 {
		t.Fatal("the bucket has refused no deletion")
	}

	b := startCluster(t, setup{name: "new", servers: []string{"b"}, size: "1MiB", defaults: true}).servers[0]
	out := b.command("backup", "list", "--archive", readerURL, "--key", key)
	hint := regexp.MustCompile(`--as-of ([^,]+)`).FindStringSubmatch(out.stdout)
	if hint == nil {
		t.Fatalf("no hint: %v", out)
	}
	asOf := func(at string, args ...string) {
		run(b, append(args, "--archive", readerURL, "--key", key, "--as-of", at)...)
	}
	before := earlyTime.Format(time.RFC3339Nano)
	asOf(hint[1], "backup", "restore", "--all")
	asOf(before, "backup", "verify", volumeName, "--read-data")
	asOf(before, "backup", "restore", "early", "--source", volumeName)
	asOf(before, "backup", "restore", "monday", "--source", volumeName+"@monday")
	asOf(before, "backup", "restore", "twin", "--source", "shop.twin")
	wantExit(t, b.command("project", "list"), 0, "shop.*")
	for name, want := range map[string][]byte{volumeName: newest, "early": early, "monday": monday, "shop.twin": monday, "twin": monday} {
		tool(t, "nbdcopy", "nbd://"+b.nbd+"/"+name+"%3Freadonly", file)
		if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has another content: %v", name, err)
		}
	}
}
