package daemon

import (
	"errors"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// These numbers are those of NBD's specification.
const (
	optSetMetaContext = 10
	infoName          = 1
	infoDescription   = 2
	flagReadOnly      = 1 << 1
	flagMultiConn     = 1 << 8
	cmdRead           = 0
	cmdZero           = 6
	cmdBlockStatus    = 7
)

// manner is what a kind of client asks for in its negotiation.
type manner struct{ blockStatus, name bool }

var (
	likeNBDClient = manner{}
	likeQEMU      = manner{blockStatus: true} // and like nbdcopy and nbdinfo --map
	likeNBDInfo   = manner{name: true}        // and like package client
)

// open negotiates over a connection on which the server sees no process, as over TCP.
func (m manner) open(t *testing.T, e nbd.Exports, export string) (*nbdtest.Client, error) {
	t.Helper()
	s, err := nbd.NewServer(nbd.Options{Exports: e, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	t.Cleanup(func() { s.Close() })
	go s.ServeConn(t.Context(), far)
	c, err := nbdtest.NewClient(near, nbdtest.FixedNewstyle)
	if err == nil && m.blockStatus {
		err = c.StructuredReplies()
	}
	if err == nil && m.blockStatus {
		_, err = c.MetaContext(optSetMetaContext, export, "base:allocation")
	}
	if err != nil {
		t.Fatal(err)
	}
	if m.name {
		return c, c.Go(export, infoName, infoDescription)
	}
	return c, c.Go(export)
}

// mustRead fails the test unless the client can open the export, and read that it begins with "shop-db".
func (m manner) mustRead(t *testing.T, e *exports, export string) *nbdtest.Client {
	t.Helper()
	c, err := m.open(t, e, export)
	if err != nil {
		t.Fatalf("%+v opens %s: %v", m, export, err)
	}
	if r, err := c.Do(nbdtest.Request{Cmd: cmdRead, Length: 7}); err != nil || string(r.Data) != "shop-db" {
		t.Fatalf("%+v reads %s: %+v, %v", m, export, r, err)
	}
	return c
}

func (m manner) wantRefusal(t *testing.T, e *exports, export, fixed string) {
	t.Helper()
	_, err := m.open(t, e, export)
	if no, ok := errors.AsType[*nbdtest.OptionError](err); !ok || !strings.HasSuffix(no.Text, " "+fixed) {
		t.Errorf("%+v opens %s: got %v, want a refusal that names %s", m, export, err, fixed)
	}
}

// Bug: a client that reconnected to vol0?backup over TCP read on in a later state.
func TestUnknownClientReadsABackupOnlyByItsFixedName(t *testing.T) {
	withTeamBackups(t, func(t *testing.T, _ *servertest.Cluster, e *exports) {
		for _, moving := range []string{"shop-db?backup", "shop-db?backup&at=-1m"} {
			fixed := likeNBDInfo.mustRead(t, e, moving).Export.Name
			likeNBDClient.wantRefusal(t, e, moving, fixed)
			likeQEMU.wantRefusal(t, e, moving+"&reconnects", fixed)
			c, err := likeQEMU.open(t, e, moving)
			if err != nil {
				t.Fatal(err)
			}
			if r, err := c.Do(nbdtest.Request{Cmd: cmdBlockStatus, Length: 1 << 20}); err != nil || len(r.Extents) == 0 {
				t.Errorf("the map of %s: %+v, %v", moving, r, err)
			}
			if r, err := c.Do(nbdtest.Request{Cmd: cmdRead, Length: 7}); err != nil || r.Errno != uint32(syscall.EPERM) {
				t.Errorf("a read of %s: got %+v, %v; want EPERM", moving, r, err)
			}
			likeNBDClient.mustRead(t, e, fixed)
			likeQEMU.mustRead(t, e, fixed+"&reconnects")
		}
	})
}

// Bug: each connection to vol0?at=-15m got another state, even those of one nbdcopy.
func TestClientThatReconnectsOpensAnEarlierMomentOnlyByAFixedName(t *testing.T) {
	withTeamBackups(t, func(t *testing.T, c *servertest.Cluster, e *exports) {
		c.Must(c.Operator(0).Snapshot(t.Context(), "shop-db", client.SnapshotRequest{Name: "monday"}))
		time.Sleep(time.Minute) // virtual time
		then := time.Now().Add(-time.Second)
		for _, moving := range []string{"shop-db?at=-1s", "shop-db?at=" + then.Format(time.TimeOnly)} {
			fixed := "shop-db?at=" + client.NumberOf(likeNBDInfo.mustRead(t, e, moving).Export.Description)
			if flags := likeNBDClient.mustRead(t, e, moving).Export.Flags; flags&flagMultiConn != 0 {
				t.Errorf("%s offers several connections", moving)
			}
			likeNBDClient.wantRefusal(t, e, moving+"&reconnects", fixed)
			likeQEMU.wantRefusal(t, e, moving, fixed)
			likeQEMU.mustRead(t, e, fixed)
		}
		fixed := "shop-db?at=" + client.NumberOf(likeNBDInfo.mustRead(t, e, "shop-db?at=monday").Export.Description)
		likeQEMU.wantRefusal(t, e, "shop-db?at=monday&reconnects", fixed)
		likeQEMU.mustRead(t, e, fixed+"&reconnects")
		likeQEMU.mustRead(t, e, "shop-db?at=monday") // as nbdcopy does
		likeQEMU.mustRead(t, e, "shop-db?at="+client.Moment{Time: then}.String())
	})
}
