package docker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// The claim is the one sector of a file in the file system's root, which containers do not see. It is read and
// written past the file system. ext4 leaves the volume's second sector to boot loaders, so that points to it. Both
// are text, padded with zeroes:
//
//	the pointer                            the claim
//	blockrepl-docker 1\n   the version     blockrepl-docker claim\n   absent if the file was deleted
//	OFFSET\n               in bytes        UUID\n                     of the volume, so that it is void in a clone
//	                                       CLIENT\n                   the mount's name
//
// A free volume's claim ends after its first line. The claim itself cannot be in the second sector, which shares a
// block with the superblock: a replay of the journal would bring an old claim back.
const (
	sectorBytes  = 512
	pointerAt    = sectorBytes
	pointerText  = "blockrepl-docker 1\n%d\n"
	claimHeading = "blockrepl-docker claim\n"
	claimFile    = "blockrepl-claim"
)

const (
	// fenceToken is above every clock, and no client raises its token beyond it. A name that has written with it is
	// barred for good.
	fenceToken = 1 << 63
	// namesMax bounds how often one host may be fenced from one volume.
	namesMax = 1000
)

var (
	errNoVolume = errors.New("no running server has the volume")
	errForeign  = errors.New("it was not created by this version of the plugin, or its file " + claimFile + " was changed; copy its data to a new volume")
	errHeld     = errors.New("another client is writing to it; see: blockrepl status")
)

// claimedError reports the claim of another mount.
type claimedError struct{ name, by string }

func (e *claimedError) Error() string {
	return fmt.Sprintf("it is mounted by %s; stop its containers there, or if that host is dead, type: blockrepl docker release %s", e.by, e.name)
}

func encodeSector(text string) []byte {
	sector := make([]byte, sectorBytes)
	copy(sector, text)
	return sector
}

func encodePointer(claimAt int64) []byte { return encodeSector(fmt.Sprintf(pointerText, claimAt)) }

// decodePointer returns the offset of the claim in a volume of sizeBytes.
func decodePointer(sector []byte, sizeBytes int64) (claimAt int64, err error) {
	_, err = fmt.Sscanf(string(sector), pointerText, &claimAt)
	if err != nil || claimAt <= pointerAt || claimAt > sizeBytes-sectorBytes || claimAt%sectorBytes != 0 {
		return 0, errForeign
	}
	return claimAt, nil
}

// encodeClaim returns the sector for a claim, or a free one if by is "".
func encodeClaim(uuid, by string) []byte {
	if by == "" {
		return encodeSector(claimHeading)
	}
	return encodeSector(claimHeading + uuid + "\n" + by + "\n")
}

// decodeClaim returns the client that has claimed the volume, or "".
func decodeClaim(sector []byte, uuid string) (by string, err error) {
	text, ok := strings.CutPrefix(string(bytes.TrimRight(sector, "\x00")), claimHeading)
	lines := strings.Split(text, "\n")
	switch {
	case !ok || text != "" && (len(lines) != 3 || !client.ValidClient(lines[1])):
		return "", errForeign
	case text == "" || lines[0] != uuid:
		return "", nil
	}
	return lines[1], nil
}

// clientName returns a host's nth client name. A host moves to the next one when it has been fenced.
func clientName(host string, n int) string {
	if n == 1 {
		return host
	}
	return host + "+" + strconv.Itoa(n)
}

func belongsTo(name, host string) bool { return name == host || strings.HasPrefix(name, host+"+") }

// target is one volume at the NBD address of this host's server.
type target struct {
	addr client.Addr
	name string // in Docker
	uuid string
}

func (t target) volume() string { return Prefix + t.name }

// claimant returns the client that has claimed the volume, or "".
func (t target) claimant(ctx context.Context) (by string, err error) {
	err = t.connect(ctx, client.ExportName{Client: "docker", ReadOnly: true}, func(c *nbdclient.Conn) (err error) {
		_, by, err = t.readClaim(c)
		return err
	})
	return by, err
}

// claim claims the volume for a host, and returns the client name under which the host may attach it.
func (t target) claim(ctx context.Context, host string) (string, error) {
	for n := 1; n <= namesMax; n++ {
		name := clientName(host, n)
		err := t.swap(ctx, name, client.NextToken(0, time.Now()), name, func(by string) bool { return by == "" || belongsTo(by, host) })
		if old, ok := errors.AsType[*client.OldTokenError](err); !ok || old.Newest < fenceToken {
			return name, err
		}
	}
	return "", fmt.Errorf("it was taken from this host %d times; clone it", namesMax)
}

// unclaim erases the host's claim, if there is one.
func (t target) unclaim(ctx context.Context, host string) error {
	by, err := t.claimant(ctx)
	if errors.Is(err, errNoVolume) || errors.Is(err, errForeign) || err == nil && !belongsTo(by, host) {
		return nil
	} else if err != nil {
		return err
	}
	return t.swap(ctx, by, client.NextToken(0, time.Now()), "", func(now string) bool { return now == by })
}

// fence erases a client's claim, and bars its name from writing.
func (t target) fence(ctx context.Context, name string) error {
	return t.swap(ctx, name, fenceToken, "", func(by string) bool { return by == name })
}

// swap replaces the claim if it is replaceable, and otherwise returns a claimedError. It raises the token if
// necessary, but never to fenceToken.
func (t target) swap(ctx context.Context, as string, token uint64, claim string, replaceable func(by string) bool) error {
	check := func(c *nbdclient.Conn) (claimAt int64, err error) {
		claimAt, by, err := t.readClaim(c)
		if err == nil && !replaceable(by) {
			err = &claimedError{t.name, by}
		}
		return claimAt, err
	}
	// The first write makes this connection the volume's only writer, and changes nothing. Any later writer ends the
	// connection, which is never resumed. So the second check and the second write are one atomic step.
	use := func(c *nbdclient.Conn) error {
		claimAt, err := check(c)
		if err != nil {
			return err
		}
		if err := transfer(c, nbdclient.Write, pointerAt, encodePointer(claimAt)); err != nil {
			return err
		}
		if _, err := check(c); err != nil {
			return err
		}
		return transfer(c, nbdclient.Write, claimAt, encodeClaim(t.uuid, claim))
	}
	// The servers learn a moment later that the previous writer has left.
	return retryBriefly(ctx, func() (again bool, err error) {
		err = t.connect(ctx, client.ExportName{Client: as, Token: token}, use)
		if old, ok := errors.AsType[*client.OldTokenError](err); ok && (old.Newest < fenceToken || token >= fenceToken) {
			token = old.Newest
			return true, err
		}
		return errors.Is(err, errHeld), err
	})
}

func (t target) readClaim(c *nbdclient.Conn) (claimAt int64, by string, err error) {
	sector := make([]byte, sectorBytes)
	if err := transfer(c, nbdclient.Read, pointerAt, sector); err != nil {
		return 0, "", err
	}
	if claimAt, err = decodePointer(sector, c.Export.Size); err != nil {
		return 0, "", err
	}
	if err := transfer(c, nbdclient.Read, claimAt, sector); err != nil {
		return 0, "", err
	}
	by, err = decodeClaim(sector, t.uuid)
	return claimAt, by, err
}

// connect opens the volume on one connection, which ends with use or ctx.
func (t target) connect(ctx context.Context, export client.ExportName, use func(*nbdclient.Conn) error) error {
	raw, err := new(net.Dialer).DialContext(ctx, t.addr.Network(), t.addr.Target())
	if err != nil {
		return fmt.Errorf("%w; is the server running? see: systemctl status blockrepl", err)
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	export.Volume, export.ID = t.volume(), t.uuid
	var c *nbdclient.Conn
	h, err := nbdclient.Greet(raw)
	if err == nil {
		c, err = h.Go(export.String())
	}
	if err == nil {
		err = use(c)
		_ = c.Disconnect() // without it the server waits for the client's return, which is harmless
	}
	no, refused := errors.AsType[*nbdclient.Refusal](err)
	switch {
	case err != nil && ctx.Err() != nil:
		return fmt.Errorf("the volume does not answer; see: blockrepl status %s: %w", t.volume(), ctx.Err())
	case refused && no.Kind == nbdclient.UnknownExport:
		return errNoVolume
	case refused && client.ReadOldToken(no.Text) != nil:
		return client.ReadOldToken(no.Text)
	}
	return err
}

// transfer sends one read or write, and waits for the reply.
func transfer(c *nbdclient.Conn, cmd nbdclient.Cmd, off int64, data []byte) error {
	if cmd == nbdclient.Write && c.Export.ReadOnly() {
		return errHeld
	}
	if err := errors.Join(c.Send(&nbdclient.Request{Cmd: cmd, Off: off, Len: int64(len(data)), Data: data}), c.Flush()); err != nil {
		return err
	}
	r, err := c.Recv()
	switch {
	case err != nil:
		return err
	case errors.Is(r.Err, syscall.EPERM):
		return errHeld
	}
	return r.Err
}

// Release takes a volume from a dead host, and returns that host's client name, or "" if the volume was free.
// Unless force is set, it returns ErrConnected if the host is still connected.
func Release(ctx context.Context, admin *client.Client, addr client.Addr, name string, force bool) (by string, err error) {
	v, err := lookUp(ctx, admin, name)
	if err != nil {
		return "", err
	}
	t := target{addr, name, v.UUID}
	if by, err = t.claimant(ctx); err != nil || by == "" {
		return "", err
	}
	if !force {
		list, err := admin.Bookmarks(ctx, t.volume())
		if err != nil {
			return "", err
		}
		for _, names := range list.Clients {
			if slices.Contains(names, by) {
				return by, ErrConnected
			}
		}
	}
	return by, t.fence(ctx, by)
}

// ErrConnected means that the host which has mounted a volume is alive.
var ErrConnected = errors.New("the host is still connected")
