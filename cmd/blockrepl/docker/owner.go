package docker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// The owner sector names the host that has the volume mounted. It is the only sector of a file in the file system's
// root, which containers do not see. The plugin reads and writes it directly over NBD, not through the file system.
// The volume's second sector, which ext4 leaves to boot loaders, holds a pointer to the owner sector. Both sectors are
// text, padded with zeroes:
//
//	the pointer                            the owner sector
//	blockrepl-docker 1\n   the version     blockrepl-docker claim\n   absent if the file was deleted
//	OFFSET\n               in bytes        UUID\n                     of the volume, so that it is void in a clone
//	                                       CLIENT\n                   the mount's name
//
// A free volume's sector ends after its first line. The owner cannot be in the second sector, which shares a
// block with the superblock: a replay of the journal would bring a former owner back.
const (
	sectorBytes  = 512
	pointerAt    = sectorBytes
	pointerText  = "blockrepl-docker 1\n%d\n"
	ownerHeading = "blockrepl-docker claim\n"
	ownerFile    = "blockrepl-claim"
)

const (
	// fenceToken is the fencing token with which Release takes a volume from a dead host. Ordinary tokens come from the
	// clock and stay below it, and no client raises its token beyond it. So a client name that has written with
	// fenceToken is barred from the volume for good.
	fenceToken = 1 << 63
	// namesMax bounds the client names that one host tries for one volume. The host needs a new name each time it has
	// been fenced.
	namesMax = 1000
)

var (
	errForeign = errors.New("the volume was not created by the plugin, or its file " + ownerFile + " was changed; copy its data to a new volume")
	errHeld    = fmt.Errorf("another client is writing to the volume; see: %v", finding.Run("status"))
)

// ownedError reports that another mount owns the volume.
type ownedError struct{ name, by string }

func (e *ownedError) Error() string {
	return fmt.Sprintf("the volume is mounted by %s; stop its containers there, or if that host is dead, type: %v", e.by, finding.Run("docker release", e.name))
}

func encodeSector(text string) []byte {
	sector := make([]byte, sectorBytes)
	copy(sector, text)
	return sector
}

func encodePointer(ownerAt int64) []byte { return encodeSector(fmt.Sprintf(pointerText, ownerAt)) }

// decodePointer returns the offset of the owner sector in a volume of sizeBytes.
func decodePointer(sector []byte, sizeBytes int64) (ownerAt int64, err error) {
	_, err = fmt.Sscanf(string(sector), pointerText, &ownerAt)
	if err != nil || ownerAt <= pointerAt || ownerAt > sizeBytes-sectorBytes || ownerAt%sectorBytes != 0 {
		return 0, errForeign
	}
	return ownerAt, nil
}

// encodeOwner returns the content of an owner sector that names the client by as the owner, or that marks the volume as
// free if by is "".
func encodeOwner(uuid, by string) []byte {
	if by == "" {
		return encodeSector(ownerHeading)
	}
	return encodeSector(ownerHeading + uuid + "\n" + by + "\n")
}

// decodeOwner returns the client that owns the volume, or "".
func decodeOwner(sector []byte, uuid string) (by string, err error) {
	text, ok := strings.CutPrefix(string(bytes.TrimRight(sector, "\x00")), ownerHeading)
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

// target identifies one volume, and the NBD address of this host's server through which to open it.
type target struct {
	addr client.Addr
	name string // the volume's name in Docker, without Prefix
	uuid string
}

func (t target) volume() string { return Prefix + t.name }

// owner returns the client that owns the volume, or "".
func (t target) owner(ctx context.Context) (by string, err error) {
	err = t.connect(ctx, client.ExportName{Client: "docker", ReadOnly: true}, func(c *nbdclient.Conn) (err error) {
		_, by, err = t.readOwner(c)
		return err
	})
	return by, err
}

// take records host as the volume's owner, and returns the client name under which the host may attach the volume.
func (t target) take(ctx context.Context, host string) (string, error) {
	for n := 1; n <= namesMax; n++ {
		name := clientName(host, n)
		err := t.swap(ctx, name, client.NextToken(0, time.Now()), name, func(by string) bool { return by == "" || belongsTo(by, host) })
		if old, ok := errors.AsType[*client.OldTokenError](err); !ok || old.Newest < fenceToken {
			return name, err
		}
	}
	return "", fmt.Errorf("the volume was taken from this host %d times, which is the limit; clone it, and use the clone", namesMax)
}

// free clears the volume's owner sector if host is the owner.
func (t target) free(ctx context.Context, host string) error {
	by, err := t.owner(ctx)
	if errors.Is(err, errForeign) || err == nil && !belongsTo(by, host) {
		return nil
	} else if err != nil {
		return err
	}
	return t.swap(ctx, by, client.NextToken(0, time.Now()), "", func(now string) bool { return now == by })
}

// fence clears the volume's owner sector if the client name is the owner, and bars that name from writing ever again.
func (t target) fence(ctx context.Context, name string) error {
	return t.swap(ctx, name, fenceToken, "", func(by string) bool { return by == name })
}

// swap connects under the client name as, and writes next into the owner sector if replaceable accepts the current
// owner. Otherwise it returns an ownedError. If the servers refuse token as too old, swap retries with their newest
// one, but never raises an ordinary token to fenceToken.
func (t target) swap(ctx context.Context, as string, token uint64, next string, replaceable func(by string) bool) error {
	check := func(c *nbdclient.Conn) (ownerAt int64, err error) {
		ownerAt, by, err := t.readOwner(c)
		if err == nil && !replaceable(by) {
			err = &ownedError{t.name, by}
		}
		return ownerAt, err
	}
	cutOff := false // the server has closed the connection at its first write
	// The first write rewrites the pointer unchanged, only to make this connection the volume's sole writer. Any later
	// writer ends the connection, which is never resumed. So the second check and the second write are one atomic step.
	use := func(c *nbdclient.Conn) error {
		ownerAt, err := check(c)
		if err != nil {
			return err
		}
		if err := transfer(c, nbdclient.Write, pointerAt, encodePointer(ownerAt)); err != nil {
			_, cutOff = errors.AsType[awayError](err)
			return err
		}
		if _, err := check(c); err != nil {
			return err
		}
		return transfer(c, nbdclient.Write, ownerAt, encodeOwner(t.uuid, next))
	}
	// Retry, because the servers learn only after a moment that the previous writer has left. Also retry after a
	// hang-up at the first write, which is how a door answers if a rival attaches at the same moment.
	return retryBriefly(ctx, func() (again bool, err error) {
		cutOff = false
		err = t.connect(ctx, client.ExportName{Client: as, Token: token}, use)
		if old, ok := errors.AsType[*client.OldTokenError](err); ok && (old.Newest < fenceToken || token >= fenceToken) {
			token = old.Newest
			return true, err
		}
		return cutOff || errors.Is(err, errHeld), err
	})
}

func (t target) readOwner(c *nbdclient.Conn) (ownerAt int64, by string, err error) {
	sector := make([]byte, sectorBytes)
	if err := transfer(c, nbdclient.Read, pointerAt, sector); err != nil {
		return 0, "", err
	}
	if ownerAt, err = decodePointer(sector, c.Export.Size); err != nil {
		return 0, "", err
	}
	if err := transfer(c, nbdclient.Read, ownerAt, sector); err != nil {
		return 0, "", err
	}
	by, err = decodeOwner(sector, t.uuid)
	return ownerAt, by, err
}

// connect opens one NBD connection to the volume and passes it to use. The connection is closed when use returns or ctx
// ends.
func (t target) connect(ctx context.Context, export client.ExportName, use func(*nbdclient.Conn) error) error {
	raw, err := new(net.Dialer).DialContext(ctx, t.addr.Network(), t.addr.Target())
	if err != nil {
		return serverAway(err)
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	export.Volume = t.volume()
	export.ID = t.uuid
	var c *nbdclient.Conn
	h, err := nbdclient.Greet(raw)
	if err == nil {
		c, err = h.Go(export.String())
	}
	if err != nil {
		err = noAnswer(t.name, err)
	} else {
		err = use(c)
		_ = c.Disconnect() // if this fails, the server waits for the client to reconnect, which is harmless
	}
	no, refused := errors.AsType[*nbdclient.Refusal](err)
	switch {
	case err != nil && ctx.Err() != nil:
		return noAnswer(t.name, ctx.Err())
	case refused && no.Kind == nbdclient.UnknownExport:
		return noCopy(t.name)
	case refused && client.ReadOldToken(no.Text) != nil:
		return client.ReadOldToken(no.Text)
	case refused && no.Kind == nbdclient.TLSRequired:
		return no
	}
	return err
}

func noAnswer(name string, err error) error {
	return awayError{fmt.Errorf("the volume does not answer; see: %v: %w", finding.Run("status", Prefix+name), err)}
}

// transfer sends one read or write, and waits for the reply.
func transfer(c *nbdclient.Conn, cmd nbdclient.Cmd, off int64, data []byte) error {
	if cmd == nbdclient.Write && c.Export.ReadOnly() {
		return errHeld
	}
	err := c.Do(&nbdclient.Request{Cmd: cmd, Off: off, Len: int64(len(data)), Data: data})
	switch _, answered := errors.AsType[*nbdclient.ReplyError](err); {
	case err != nil && !answered:
		return serverAway(err)
	case errors.Is(err, syscall.EPERM):
		return errHeld
	}
	return err
}

// Release takes a volume from a dead host, and returns that host's client name, or "" if the volume was free.
// Unless force is set, it returns ErrConnected if the host is still connected. A dry run takes nothing.
func Release(ctx context.Context, admin *client.Client, addr client.Addr, name string, force, dryRun bool) (by string, err error) {
	v, err := lookUp(ctx, admin, name)
	if err != nil {
		return "", err
	}
	t := target{addr, name, v.UUID}
	if by, err = t.owner(ctx); err != nil || by == "" {
		return "", err
	}
	if !force {
		if connected, err := t.hasClient(ctx, admin, by); err != nil {
			return "", err
		} else if connected {
			return by, ErrConnected
		}
	}
	if dryRun {
		return by, nil
	}
	return by, t.fence(ctx, by)
}

// ErrConnected means that the host which has mounted a volume is alive.
var ErrConnected = errors.New("the host is still connected")
