package server_test

import (
	"bytes"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Once an init had found no free space, no later one worked: the image waited for the very
// change that did not fit.
func TestInitCanBeRetriedAfterRunningOutOfSpace(t *testing.T) {
	c := newCluster(t, 2, nil) // the other one is not there: nobody creates the volume
	full := &fullFileSystem{}
	c.Change = func(o *Options) { o.OpenImage = full.open }
	c.Start(0)
	src := filepath.Join(t.TempDir(), "disk")
	if err := os.WriteFile(src, bytes.Repeat([]byte("old!"), 2<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	full.on.Store(true)
	q := client.InitRequest{Content: client.InitCopy, From: src}
	if _, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), q); err == nil {
		t.Fatal("init on a full disk succeeds")
	} else {
		t.Logf("init on a full disk: %v", err)
	}
	full.on.Store(false)
	if _, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), q); err != nil {
		t.Errorf("init after space was made: %v", err)
	}
}

// fullFileSystem is an image on a file system that is full while on is set.
type fullFileSystem struct{ on atomic.Bool }

func (r *fullFileSystem) open(o image.Options) (*image.Image, error) {
	o.OpenFile = func() (image.File, error) {
		f, err := os.OpenFile(o.Path, os.O_RDWR|os.O_CREATE, 0o600)
		return &fullFile{f, r}, err
	}
	return image.Open(o)
}

type fullFile struct {
	image.File
	r *fullFileSystem
}

func (f *fullFile) WriteAt(p []byte, off int64) (int, error) {
	if f.r.on.Load() && off >= 1<<20 {
		return 0, syscall.ENOSPC
	}
	return f.File.WriteAt(p, off)
}
