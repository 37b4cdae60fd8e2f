package disks_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// host is one server with real files, and the only copy of a volume.
type host struct {
	*lab
	data, disk    string // the directories; disk is "" if the image is in data
	handle, image string
}

func onHost(t *testing.T, withDisk bool, body func(t *testing.T, h *host)) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{lab: &lab{}}
		if withDisk {
			h.disk = t.TempDir()
		}
		h.Cluster = servertest.NewDiskCluster(t, 1, func(o *server.Options) {
			if o.Volumes, h.data = nil, o.DataDir; withDisk {
				o.Disks = []disks.Config{{Name: "d0", Path: h.disk}}
			}
		})
		h.Start(0)
		h.Must(h.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "v", Size: 1 << 20}, true))
		h.write(0, "v", "first")
		time.Sleep(10 * time.Second) // past the checkpoint, so that no redo brings the block back
		var err error
		h.handle = h.Servers[0].Volume("v").Local().Image
		h.image, err = filepath.EvalSymlinks(h.handle)
		h.Must(nil, err)
		body(t, h)
	})
}

func (h *host) told(kind client.EventKind) bool {
	log, _ := servertest.Ask[client.EventLog](h.T, h.Servers[0], "GET", "/v1/events/log", "")
	return slices.ContainsFunc(log.Servers[0].Events, func(e client.StateChange) bool { return e.Kind == kind })
}

func (h *host) restart() {
	h.Stop(0, true)
	h.Start(0)
	h.await("the volume is healthy", func() bool { return h.status(0, "v").State == client.StateHealthy })
	h.reads(0, "v", "first")
}

func removeAll(pattern string) (err error) {
	paths, _ := filepath.Glob(pattern)
	if len(paths) == 0 {
		return os.ErrNotExist
	}
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// A deleted image was healthy until the next start, which lost the volume.
func TestImageThatLosesItsPathIsSavedWhileItIsOpen(t *testing.T) {
	stranger := func(path string) error { return os.WriteFile(path, []byte("not ours"), 0o600) }
	for _, c := range []struct {
		name     string
		withDisk bool
		harm     func(h *host) error
	}{
		{"deleted", false, func(h *host) error { return os.Remove(h.image) }},
		{"renamed", false, func(h *host) error { return os.Rename(h.image, h.image+".bak") }},
		{"replaced", false, func(h *host) error { return errors.Join(os.Remove(h.image), stranger(h.image)) }},
		{"its directory deleted", false, func(h *host) error { return os.RemoveAll(filepath.Dir(h.image)) }},
		{"deleted from a disk", true, func(h *host) error { return os.Remove(h.image) }},
		{"renamed and replaced on a disk", true, func(h *host) error { return errors.Join(os.Rename(h.image, h.image+".bak"), stranger(h.image)) }},
		{"its link deleted", true, func(h *host) error { return os.Remove(h.handle) }},
		{"its disk deleted", true, func(h *host) error { return errors.Join(os.RemoveAll(h.disk), os.Remove(h.handle)) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			onHost(t, c.withDisk, func(t *testing.T, h *host) {
				h.Must(nil, c.harm(h))
				time.Sleep(3 * time.Second)
				if got, _ := os.ReadFile(h.handle); !bytes.Contains(got, block("first")) || !h.told(client.EventFileSaved) {
					t.Fatalf("after three seconds the path has %d bytes; the status is %q", len(got), h.status(0, "v").Reason)
				}
				if found, _ := filepath.Glob(h.image + ".found-*"); len(found) == 0 == strings.Contains(c.name, "replaced") {
					t.Errorf("set aside: %q", found)
				}
				h.Must(nil, os.Remove(h.image)) // the stop saves it again
				h.restart()
			})
		})
	}
}

// A verify reads the open files, and called a deleted image intact.
func TestVerifyDoesNotVouchForADeletedImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{Cluster: servertest.NewDiskCluster(t, 3, func(o *server.Options) { o.Volumes = nil })}
		l.Start(0, 1, 2)
		l.Must(l.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "v", Size: 1 << 20, Servers: []record.ServerID{l.Addrs[0].ID, l.Addrs[1].ID, l.Addrs[2].ID}}, false))
		l.healthy("v")
		l.write(0, "v", "first")
		unchecked := func() (servers []string) {
			report, err := l.Servers[0].Volume("v").Verify(t.Context(), client.VerifyRequest{})
			l.Must(nil, err)
			for _, c := range report.Copies {
				if c.Skipped != "" {
					servers = append(servers, c.Server)
				}
			}
			return servers
		}
		for i := range 2 {
			path := l.Servers[i].Volume("v").Local().Image
			dir := filepath.Dir(path)
			l.Must(nil, errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600))) // the file keeps the server from saving it
			if got := unchecked(); !slices.Equal(got, []string{l.Addrs[i].ID.String()}) {
				t.Errorf("with the image of %s deleted, verify doubts %q", l.Addrs[i].ID, got)
			}
			l.Must(nil, os.Remove(dir))
			l.await("verify finds the saved image", func() bool { return len(unchecked()) == 0 })
		}
	})
}

func TestStatusNamesFilesThatTheNextStartWouldLack(t *testing.T) {
	for _, pattern := range []string{"identity", "volumes/*", "sums/*", "journal/MANIFEST-*", "journal"} {
		t.Run(pattern, func(t *testing.T) {
			onHost(t, false, func(t *testing.T, h *host) {
				if st := h.status(0, "v"); st.State != client.StateHealthy || h.told(client.EventFileMissing) {
					t.Fatalf("before: %s: %s", st.State, st.Reason)
				}
				h.Must(nil, removeAll(filepath.Join(h.data, pattern)))
				time.Sleep(6 * time.Second)
				if st := h.status(0, "v"); st.State == client.StateHealthy || !strings.Contains(st.Reason, strings.TrimSuffix(pattern, "*")) || !h.told(client.EventFileMissing) {
					t.Errorf("%s: %s", st.State, st.Reason)
				}
			})
		})
	}
}

func TestDataDirectoryThatIsExchangedForACopyIsNamedUntilItIsBack(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		h.Must(nil, errors.Join(os.Rename(h.data, h.data+".old"), os.CopyFS(h.data, os.DirFS(h.data+".old"))))
		h.await("the status names it", func() bool { return strings.HasSuffix(h.status(0, "v").Reason, "deleted or moved: "+h.data) })
		h.Must(nil, errors.Join(os.RemoveAll(h.data), os.Rename(h.data+".old", h.data)))
		h.await("the volume is healthy", func() bool { return h.status(0, "v").State == client.StateHealthy })
	})
}

// A clean-up of old logs takes the journal's log for one of them.
func TestDeletedLogOfTheJournalIsSaved(t *testing.T) {
	onHost(t, false, func(t *testing.T, h *host) {
		h.Must(nil, removeAll(filepath.Join(h.data, "journal", "*.log")))
		time.Sleep(10 * time.Second)
		h.Kill(0)
		h.Start(0)
		h.await("the volume is healthy", func() bool { return h.status(0, "v").State == client.StateHealthy })
		h.reads(0, "v", "first")
	})
}
