package importer

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/container"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const (
	// answerWait bounds the wait for each answer of an NBD server.
	answerWait = 2 * time.Minute
	// readBytes is the length of one read, and statusBytes that of one question about holes.
	readBytes   = 1 << 20
	statusBytes = 1 << 30
)

func isNBD(name string) bool {
	scheme, _, found := strings.Cut(name, "://")
	return found && slices.Contains([]string{"nbd", "nbds", "nbd+unix", "nbds+unix"}, scheme)
}

// openNBD opens an address in the form of doc/uri.md of NetworkBlockDevice/nbd.
func openNBD(ctx context.Context, from From) (*Source, error) {
	u, err := url.Parse(from.Name)
	if err != nil {
		return nil, term.Usagef("%w; want nbd://HOST[:PORT]/EXPORT or nbd+unix:///EXPORT?socket=PATH", err)
	}
	query, host := u.Query(), cmp.Or(u.Hostname(), "localhost")
	network, addr := "tcp", net.JoinHostPort(host, cmp.Or(u.Port(), "10809"))
	if strings.HasSuffix(u.Scheme, "+unix") {
		network, addr = "unix", query.Get("socket")
	}
	var secure *tls.Config
	if strings.HasPrefix(u.Scheme, "nbds") {
		secure = new(tls.Config)
		if dir := query.Get("tls-certificates"); dir != "" {
			if secure, err = client.LoadTLS(dir); err != nil {
				return nil, err
			}
		}
		secure.ServerName = cmp.Or(query.Get("tls-hostname"), host)
	}
	conn, err := (&net.Dialer{Timeout: answerWait}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", from.Name, err)
	}
	s, err := readExport(ctx, from.Name, conn, strings.TrimPrefix(u.Path, "/"), secure)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", from.Name, err)
	}
	head := make([]byte, min(container.HeadBytes, s.SizeBytes))
	if _, err = s.disk.ReadAt(head, 0); err == nil {
		err = checkRawStream(from, head)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// export is an open NBD export.
type export struct {
	socket net.Conn
	conn   *nbdclient.Conn
}

// readExport negotiates on socket, and finds the export's data. It closes socket when ctx ends, and on error.
func readExport(ctx context.Context, name string, socket net.Conn, exportName string, secure *tls.Config) (*Source, error) {
	e := &export{socket: socket}
	stop := context.AfterFunc(ctx, func() { socket.Close() })
	s := &Source{Name: name, Format: Raw, disk: e, close: func() { stop(); socket.Close() }}
	knowsHoles, err := e.negotiate(ctx, exportName, secure)
	if err == nil {
		s.SizeBytes = e.conn.Export.Size
		err = e.findData(s, knowsHoles)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (e *export) negotiate(ctx context.Context, name string, secure *tls.Config) (knowsHoles bool, err error) {
	_ = e.socket.SetDeadline(time.Now().Add(answerWait)) // if the socket is closed, the next call says so
	h, err := nbdclient.Greet(e.socket)
	if err == nil && secure != nil {
		err = h.StartTLS(ctx, secure)
	}
	if err == nil {
		err = h.StructuredReplies()
	}
	if err != nil {
		return false, err
	}
	knowsHoles = h.SelectAllocation(name) == nil
	e.conn, err = h.Go(name)
	return knowsHoles, err
}

func (e *export) findData(s *Source, knowsHoles bool) error {
	if s.SizeBytes == 0 {
		return errEmpty("the export")
	}
	if !knowsHoles {
		s.addData(0, s.SizeBytes)
		return nil
	}
	for off := int64(0); off < s.SizeBytes; {
		r := &nbdclient.Request{Cmd: nbdclient.BlockStatus, Off: off, Len: min(statusBytes, s.SizeBytes-off)}
		if err := e.do(r); err != nil {
			return fmt.Errorf("find the data from byte %d on: %w", off, err)
		}
		for _, x := range r.Extents {
			if !x.Zero {
				s.addData(off, off+x.Len)
			}
			off += x.Len
		}
	}
	return nil
}

// ReadAt has all its requests in flight at once.
func (e *export) ReadAt(p []byte, off int64) (int, error) {
	var reads []*nbdclient.Request
	for part := range slices.Chunk(p, readBytes) {
		reads = append(reads, &nbdclient.Request{Cmd: nbdclient.Read, Off: off, Len: int64(len(part)), Data: part})
		off += int64(len(part))
	}
	if err := e.do(reads...); err != nil {
		return 0, err
	}
	return len(p), nil
}

// do sends requests and waits for their answers. After an error the export is of no use.
func (e *export) do(requests ...*nbdclient.Request) error {
	_ = e.socket.SetDeadline(time.Now().Add(answerWait)) // as above
	return e.conn.Do(requests...)
}
