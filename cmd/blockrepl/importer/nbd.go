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

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const (
	// answerWait bounds the wait for each answer of an NBD server.
	answerWait = 2 * time.Minute
	// readBytes is the length of one NBD read, and statusBytes the length of the range in one block status request.
	readBytes   = 1 << 20
	statusBytes = 1 << 30
	// readsInFlight bounds the NBD reads that are sent together. It is so small that the requests fit into the socket's
	// buffer while nobody reads the replies.
	readsInFlight = 64
)

func isNBD(name string) bool {
	scheme, _, found := strings.Cut(name, "://")
	return found && slices.Contains([]string{"nbd", "nbds", "nbd+unix", "nbds+unix"}, scheme)
}

// openNBD opens an address in the form of doc/uri.md of NetworkBlockDevice/nbd.
func (s *Source) openNBD(ctx context.Context, from From) error {
	u, err := url.Parse(from.Name)
	if err != nil {
		return term.Usagef("%w; want nbd://HOST[:PORT]/EXPORT or nbd+unix:///EXPORT?socket=PATH", err)
	}
	query := u.Query()
	host := cmp.Or(u.Hostname(), "localhost")
	network := "tcp"
	addr := net.JoinHostPort(host, cmp.Or(u.Port(), "10809"))
	if strings.HasSuffix(u.Scheme, "+unix") {
		network = "unix"
		addr = query.Get("socket")
	}
	var secure *tls.Config
	if strings.HasPrefix(u.Scheme, "nbds") {
		secure = new(tls.Config)
		if dir := query.Get("tls-certificates"); dir != "" {
			if secure, err = client.LoadTLS(dir); err != nil {
				return err
			}
		}
		secure.ServerName = cmp.Or(query.Get("tls-hostname"), host)
	}
	conn, err := (&net.Dialer{Timeout: answerWait}).DialContext(ctx, network, addr)
	if err != nil {
		return fmt.Errorf("open %s: %w", from.Name, err)
	}
	if err := s.readExport(ctx, conn, strings.TrimPrefix(u.Path, "/"), secure); err != nil {
		return fmt.Errorf("open %s: %w", from.Name, err)
	}
	head, err := readHead(s.disk, s.SizeBytes)
	if err != nil {
		return fmt.Errorf("read %s: %w", from.Name, err)
	}
	return s.checkRawStream(from, head)
}

// export is an open NBD export.
type export struct {
	socket net.Conn
	conn   *nbdclient.Conn
}

// readExport negotiates on socket, and finds the export's data. It closes socket when ctx ends, or with the source.
func (s *Source) readExport(ctx context.Context, socket net.Conn, exportName string, secure *tls.Config) error {
	e := &export{socket: socket}
	stop := context.AfterFunc(ctx, func() { socket.Close() })
	s.onClose(func() { stop(); socket.Close() })
	knowsHoles, err := e.negotiate(ctx, exportName, secure)
	if err != nil {
		return err
	}
	s.disk = e
	s.SizeBytes = e.conn.Export.Size
	return e.findData(s, knowsHoles)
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
	h.ObeyBlockSizes()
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

// ReadAt implements io.ReaderAt. It widens the range to multiples of the server's minimum block size, because the
// server may refuse an unaligned read.
func (e *export) ReadAt(p []byte, off int64) (int, error) {
	block := max(1, e.conn.Export.BlockBytesMin)
	lo := off / block * block
	hi := min((off+int64(len(p))+block-1)/block*block, e.conn.Export.Size)
	if hi-lo == int64(len(p)) {
		return e.readBlocks(p, off)
	}
	blocks := make([]byte, hi-lo)
	if _, err := e.readBlocks(blocks, lo); err != nil {
		return 0, err
	}
	return copy(p, blocks[off-lo:]), nil
}

// readBlocks reads an aligned range. It splits the range into requests no longer than the server allows, and sends up
// to readsInFlight of them at a time.
func (e *export) readBlocks(p []byte, off int64) (int, error) {
	length := int64(readBytes)
	if limits := e.conn.Export; limits.BlockBytesMax > 0 {
		length = min(length, limits.BlockBytesMax/limits.BlockBytesMin*limits.BlockBytesMin)
	}
	var reads []*nbdclient.Request
	for part := range slices.Chunk(p, int(length)) {
		reads = append(reads, &nbdclient.Request{Cmd: nbdclient.Read, Off: off, Len: int64(len(part)), Data: part})
		off += int64(len(part))
	}
	for batch := range slices.Chunk(reads, readsInFlight) {
		if err := e.do(batch...); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// do sends requests and waits for their answers. After an error the export is of no use.
func (e *export) do(requests ...*nbdclient.Request) error {
	_ = e.socket.SetDeadline(time.Now().Add(answerWait)) // if the socket is closed, Do says so
	return e.conn.Do(requests...)
}
