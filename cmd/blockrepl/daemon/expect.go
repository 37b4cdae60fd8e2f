package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/nbd"
)

// NBD does not show whether a QEMU is the target of a migration or a second start. So the hypervisor announces a target
// to the server on its host, just before it starts that QEMU (rule D13 of package door).

const (
	// expectFor is how long an announcement waits for its process. The migration may fail before QEMU starts, and a later
	// start must not pass for its target.
	expectFor = time.Minute
	// expectedMax bounds the waiting announcements. A further one is refused.
	expectedMax = 4096
	// expectBodyMax bounds the request, in bytes.
	expectBodyMax = 8 << 10
)

// expectations holds the announcements that wait for their process. The zero value is empty.
type expectations struct {
	mu    sync.Mutex
	until map[string]time.Time // by the volume's name
}

func (x *expectations) add(volume string) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(x.until, func(_ string, until time.Time) bool { return !now.Before(until) })
	if len(x.until) >= expectedMax {
		return fmt.Errorf("this server expects the successors of %d volumes already", expectedMax)
	}
	if x.until == nil {
		x.until = map[string]time.Time{}
	}
	x.until[volume] = now.Add(expectFor)
	return nil
}

// take reports whether a successor is expected for the volume, and uses that announcement up.
func (x *expectations) take(volume string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	until := x.until[volume]
	delete(x.until, volume)
	return time.Now().Before(until)
}

func (e *exports) registerExpect(api *admin.API) {
	api.Handle("POST "+client.ExpectPath, e.serveExpect)
}

func (e *exports) serveExpect(w http.ResponseWriter, req *http.Request) {
	var q client.ExpectRequest
	err := json.NewDecoder(http.MaxBytesReader(w, req.Body, expectBodyMax)).Decode(&q)
	if err == nil {
		err = e.expect(req.Context(), q)
	}
	if err != nil {
		admin.Refuse(w, err.Error(), "")
		return
	}
	operation.Answer(w, client.ExpectReport{Volume: q.Volume, Server: e.server.ID().String(), Seconds: expectFor.Seconds()})
}

func (e *exports) expect(ctx context.Context, q client.ExpectRequest) error {
	self := e.server.ID()
	switch {
	case !client.ValidName(q.Volume):
		return fmt.Errorf("%q is not a volume's name", q.Volume)
	case !e.hasSocket(q.Socket) && q.Socket != "":
		return fmt.Errorf("%s is not an NBD socket of server %s", q.Socket, self)
	case !e.hasSocket(q.Socket):
		return fmt.Errorf("server %s has no unix socket for NBD, and over TCP it cannot tell a successor from another client", self)
	case e.outside == nil && !e.server.Directory().Upgraded(): // for a limited door, the volume's members check that
		return errors.New("a migration can be announced only once all servers run this release; until then, give the export a client= name")
	}
	if _, err := e.identify(ctx, &client.ExportName{Volume: q.Volume}, true); err != nil || q.DryRun {
		return err
	}
	return e.expected.add(q.Volume)
}

// hasSocket reports whether this server accepts NBD clients at the unix socket path, or at any if path is "".
func (e *exports) hasSocket(path string) bool {
	wanted, _ := os.Stat(path) // nil is the same as no file
	return slices.ContainsFunc(e.config().NBD, func(addr client.Addr) bool {
		own, _ := os.Stat(addr.Target())
		return addr.Network() == "unix" && (path == "" || os.SameFile(own, wanted))
	})
}

// arriveAsSuccessor commits the arrival by which the volume's members admit the client beside the holder. If that fails,
// the client is refused, so that the VM stays where it is.
func (e *exports) arriveAsSuccessor(ctx context.Context, t *target) error {
	asked := *t
	asked.Successor = true
	asked.Handshake = writers.Handshake{Time: time.Now().UnixNano()}
	_, err := e.query(ctx, &asked, door.AskArrive)
	if err != nil {
		return fmt.Errorf("%w: record the target of the migration: %v", nbd.ErrNotPermitted, err)
	}
	return nil
}
