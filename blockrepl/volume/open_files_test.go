package volume_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// limitOpenFiles lowers the limit of the process until the test ends, so the test must not be parallel.
func limitOpenFiles(t *testing.T, files int) {
	var was unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &was); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: uint64(files), Max: was.Max}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Setrlimit(unix.RLIMIT_NOFILE, &was) })
}

// Bug: the volumes took the last open files, and the server could then not listen.
func TestServerStartsWithTooFewOpenFilesForItsVolumes(t *testing.T) {
	const volumes = 100
	c := servertest.NewCluster(t, 1, func(o *server.Options) {
		servertest.Patient(o)
		first := o.Volumes[0]
		o.Volumes = nil
		for i := range volumes {
			first.Name = fmt.Sprint("v", i)
			o.Volumes = append(o.Volumes, first)
		}
	})
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skip(err)
	}
	limitOpenFiles(t, len(open)+volumes)
	c.Start(0)
	list, err := c.Operator(0).Volumes(t.Context())
	if err != nil || len(list.Volumes) != volumes {
		t.Fatalf("the server lists %d volumes: %v", len(list.Volumes), err)
	}
	last := c.Servers[0].Volume(fmt.Sprint("v", volumes-1))
	if st := servertest.StatusOf(last); st.State != client.StateFailed || !strings.Contains(st.Reason, "LimitNOFILE") {
		t.Errorf("the last volume is %s: %s", st.State, st.Reason)
	}
	_, err = c.Operator(0).Create(t.Context(), "more", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}})
	if err == nil || !strings.Contains(err.Error(), "open files allows no more") {
		t.Errorf("a further creation: %v", err)
	}
}

func TestLimitOfOpenFilesLimitsTheVolumes(t *testing.T) {
	for files, want := range map[int]int{1024: 128, 4096: 768, 5024: 1000, 65536: 1000} {
		if got := volume.VolumesFor(files); got != want {
			t.Errorf("%d open files allow %d volumes, want %d", files, got, want)
		}
	}
}
