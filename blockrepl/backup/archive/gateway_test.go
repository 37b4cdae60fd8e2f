package archive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// buckets returns the S3 servers on which a test runs. Each function returns the URL of an empty archive. If
// BLOCKREPL_TEST_S3 names an endpoint, as .ci/stores does, the test runs only there.
func buckets() map[string]func(*testing.T) string {
	if os.Getenv("BLOCKREPL_TEST_S3") != "" {
		return map[string]func(*testing.T) string{"real": realServer}
	}
	return map[string]func(*testing.T) string{"s3": s3Server, "versitygw": gateway}
}

// realServer waits until the server at BLOCKREPL_TEST_S3 has the bucket and can store objects.
func realServer(t *testing.T) string {
	t.Helper()
	address := "s3://backups/" + rand.Text() + "?endpoint=" + os.Getenv("BLOCKREPL_TEST_S3")
	s := withoutRetries(open(t, address))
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
	err = withPatience(ctx, workPatience, func(ctx context.Context) error {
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
	case os.Getenv("CI") != "":
		t.Fatal("versitygw is missing; `make s3` builds it")
	default:
		t.Skip("needs versitygw in the PATH; `make s3` builds it")
	}
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "backups"), 0o755); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	l.Close()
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
	s := open(t, "s3://backups/block/repl?endpoint=http://"+addr)
	for end := time.Now().Add(time.Minute); ; {
		_, err := s.Get(t.Context(), "none", 1)
		if errors.Is(err, ErrMissing) {
			return "s3://backups/block/repl?endpoint=http://" + addr
		}
		if time.Now().After(end) {
			t.Fatalf("versitygw does not answer: %v", err)
		}
	}
}

func TestLongListingsAreComplete(t *testing.T) {
	for name, address := range buckets() {
		t.Run(name, func(t *testing.T) {
			s := open(t, address(t))
			const objects = 1003 // a listing has 1000 per page
			for i := range objects {
				if err := s.Put(t.Context(), fmt.Sprintf("many/%04d", i), []byte{1}, true); err != nil {
					t.Fatal(err)
				}
			}
			n := 0
			err := s.List(t.Context(), "many", "", func(o Object) error {
				if want := fmt.Sprintf("%04d", n); o.Name != want {
					return fmt.Errorf("object %d is %s", n, o.Name)
				}
				n++
				return nil
			})
			if err != nil || n != objects {
				t.Errorf("%d objects, %v; want %d", n, err, objects)
			}
		})
	}
}
