package storetest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
)

// Buckets returns the S3 servers on which a test runs. Each function returns the URL of an empty archive. If
// BLOCKREPL_TEST_S3 names an endpoint, as .ci/stores does, the test runs only there.
func Buckets() map[string]func(*testing.T) string {
	if os.Getenv("BLOCKREPL_TEST_S3") != "" {
		return map[string]func(*testing.T) string{"real": RealServer}
	}
	return map[string]func(*testing.T) string{"s3": s3Server, "versitygw": gateway}
}

// RealServer waits until the server at BLOCKREPL_TEST_S3 has the bucket and can store objects.
func RealServer(t *testing.T) string {
	t.Helper()
	address := "s3://backups/" + rand.Text() + "?endpoint=" + os.Getenv("BLOCKREPL_TEST_S3")
	s := objstore.WithoutRetries(Open(t, address))
	u, err := url.Parse(os.Getenv("BLOCKREPL_TEST_S3"))
	if err != nil {
		t.Fatal(err)
	}
	owner, err := minio.New(u.Host, &minio.Options{Creds: credentials.NewEnvAWS(), Secure: u.Scheme == "https", Region: "us-east-1", MaxRetries: 1})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	err = objstore.WithPatience(ctx, objstore.WorkPatience, func(ctx context.Context) error {
		made := owner.MakeBucket(ctx, "backups", minio.MakeBucketOptions{}) // it may exist
		if err := s.Put(ctx, "ready", []byte{1}, false); err != nil {
			return fmt.Errorf("%v; creating the bucket: %v", err, made) // not wrapped, so that a refusal is retried too
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// gateway starts a third-party S3 server on a directory and returns a bucket's URL.
func gateway(t *testing.T) string {
	t.Helper()
	program, err := exec.LookPath("versitygw")
	switch {
	case err == nil:
	case os.Getenv("CI") != "" && !testing.Short(): // it takes minutes to build, so only the gate requires it
		t.Fatal("versitygw is missing; `make s3` builds it")
	default:
		t.Skip("needs versitygw in the PATH; `make s3` builds it")
	}
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "backups"), 0o755); err != nil {
		t.Fatal(err)
	}
	addr := porttest.Reserve(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	cmd := exec.Command(program, "--access", "id", "--secret", "secret", "--port", addr, "--quiet", "posix", dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	s := Open(t, "s3://backups/block/repl?endpoint=http://"+addr)
	for end := time.Now().Add(time.Minute); ; {
		_, err := s.Get(t.Context(), "none", 1)
		if errors.Is(err, objstore.ErrMissing) {
			return "s3://backups/block/repl?endpoint=http://" + addr
		}
		if time.Now().After(end) {
			t.Fatalf("versitygw does not answer: %v", err)
		}
	}
}

// Answers is a store that answers the matching requests with an error.
func Answers(status int, code string, matches func(*http.Request) bool) Quirk {
	return func(w http.ResponseWriter, r *http.Request) bool {
		if !matches(r) {
			return false
		}
		_, _ = io.Copy(io.Discard, r.Body)
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
		return true
	}
}

// Has selects the requests with a header.
func Has(header string) func(*http.Request) bool {
	return func(r *http.Request) bool { return r.Header.Get(header) != "" }
}

// Ignores makes the server overlook a header.
func Ignores(header string) Quirk {
	return func(_ http.ResponseWriter, r *http.Request) bool {
		r.Header.Del(header)
		return false
	}
}

// HasQuotedTag selects the requests whose If-Match has quotes.
func HasQuotedTag(r *http.Request) bool { return strings.HasPrefix(r.Header.Get("If-Match"), `"`) }

// Ceph refuses a tag in quotes, as Ceph does.
var Ceph = Answers(412, "PreconditionFailed", HasQuotedTag)

// s3Server serves a bucket in this process and returns its URL.
func s3Server(t *testing.T) string {
	return QuirkyServer(t, func(http.ResponseWriter, *http.Request) bool { return false })
}

// Quirk sees each request before the store does. It may change the request, or answer it and return true.
type Quirk func(w http.ResponseWriter, r *http.Request) (answered bool)

// QuirkyServer is like s3Server, for a store that differs from Amazon's.
func QuirkyServer(t *testing.T, q Quirk) string {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	fake := gofakes3.New(backend).Server()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !q(w, r) {
			fake.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(s.Close)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	return "s3://backups/block/repl?endpoint=" + s.URL
}

// Open is objstore.Open, but fails the test on an error.
func Open(t *testing.T, address string) objstore.Store {
	t.Helper()
	s, err := objstore.Open(address)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
