package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/nbd"
	"golang.org/x/sys/unix"
)

// Comes from: a stop under systemd. Does: leaves the sockets of local clients in the unit's file descriptor store
// (sd_notify(3), FDSTORE=1), and takes them back at the next start. systemd closes them if no start follows. Goes to:
// nbd.Server.Resume.
//
// The store also holds one memfd with the clients' state: a JSON object that maps each socket's inode to its
// nbd.Suspended.

// The names of our entries in systemd's file descriptor store.
const (
	keptSocket = "kept-client"
	keptState  = "kept-state"
)

const (
	// suspendWait bounds how long a stopping server waits for the requests in flight of the clients that it wants to
	// keep connected. A client that is still waiting for a reply then is disconnected.
	suspendWait = 2 * time.Second
	// storeWait bounds each message to systemd.
	storeWait = time.Second
)

// fdStoreSize returns how many client sockets fit into systemd's file descriptor store, beside the file with their state.
// systemd sets the variable FDSTORE since version 254; for older versions our unit file sets it.
func fdStoreSize() int {
	n, err := strconv.Atoi(os.Getenv("FDSTORE"))
	if err != nil || os.Getenv("NOTIFY_SOCKET") == "" {
		return 0
	}
	return max(0, n-1)
}

// keepClients suspends the connections of local NBD clients and passes their sockets to systemd, so that the clients
// stay connected across a restart.
func (d *process) keepClients() {
	if d.nbd == nil || fdStoreSize() == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), suspendWait)
	defer cancel()
	list := d.nbd.Suspend(ctx)
	if len(list) == 0 {
		return
	}
	kept := list[:min(len(list), fdStoreSize())]
	if err := store(kept); err != nil {
		d.log.Warn("clients on this host cannot be kept for the next start, and are disconnected", "err", err)
	} else {
		d.log.Info("clients on this host stay connected, and wait for the server's next start", "connections", len(kept), "disconnected", len(list)-len(kept))
	}
	for _, s := range list {
		s.Socket.Close()
	}
}

func store(list []nbd.Suspended) error {
	states := map[uint64]nbd.Suspended{}
	for _, s := range list {
		states[inode(s.Socket)] = s
	}
	fd, err := unix.MemfdCreate(keptState, unix.MFD_CLOEXEC)
	if err != nil {
		return fmt.Errorf("create a file in memory: %w", err)
	}
	file := os.NewFile(uintptr(fd), keptState)
	defer file.Close()
	if err := json.NewEncoder(file).Encode(states); err != nil {
		return fmt.Errorf("write the state of clients: %w", err)
	}
	err = notifyWith("FDSTORE=1\nFDNAME="+keptState, file)
	for i := 0; i < len(list) && err == nil; i++ {
		err = notifyWith("FDSTORE=1\nFDNAME="+keptSocket, list[i].Socket)
	}
	if err != nil {
		return err
	}
	return awaitSystemd()
}

// inode identifies a socket across processes. It is 0 if the file is closed.
func inode(f *os.File) uint64 {
	var st unix.Stat_t
	_ = unix.Fstat(int(f.Fd()), &st)
	return st.Ino
}

// notifyWith sends systemd an sd_notify message with the file descriptor of f attached.
func notifyWith(text string, f *os.File) error {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		err = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, new(unix.NsecToTimeval(storeWait.Nanoseconds())))
	}
	for again := err == nil; again; again = errors.Is(err, unix.EINTR) {
		err = unix.Sendmsg(fd, []byte(text), unix.UnixRights(int(f.Fd())), &unix.SockaddrUnix{Name: os.Getenv("NOTIFY_SOCKET")}, 0)
	}
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	return nil
}

// awaitSystemd waits until systemd has read all messages sent so far, because systemd ignores the messages of a process
// that has exited.
func awaitSystemd() error {
	r, w, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("wait for systemd: %w", err)
	}
	defer r.Close()
	if err := errors.Join(notifyWith("BARRIER=1", w), w.Close(), r.SetReadDeadline(time.Now().Add(storeWait))); err != nil {
		return err
	}
	if _, err := r.Read(make([]byte, 1)); err != io.EOF {
		return fmt.Errorf("wait for systemd: %w", err)
	}
	return nil
}

// resumeClients resumes the NBD connections that the previous process left in systemd's file descriptor store. The
// sockets stay in the store until resumeClients is called, so they survive a start that fails.
func (d *process) resumeClients(ctx context.Context, files []*os.File) {
	if len(files) == 0 {
		return
	}
	states := map[uint64]nbd.Suspended{}
	for _, f := range files {
		if f.Name() != keptState {
			continue
		}
		if err := takeState(f, states); err != nil {
			d.log.Warn("clients that waited for this start are disconnected, because the state of their connections could not be taken over", "err", err)
		}
	}
	d.notify("FDSTOREREMOVE=1\nFDNAME=" + keptState)
	d.notify("FDSTOREREMOVE=1\nFDNAME=" + keptSocket) // or systemd's copy of a socket would keep it open after this server closes it
	for _, f := range files {
		s, ok := states[inode(f)]
		s.Socket = f
		if !ok || f.Name() != keptSocket {
			f.Close()
		} else if err := d.users.checkKept(ctx, f); err != nil {
			d.log.Warn("a client that waited for this start is disconnected, because its connection could not be taken over", "err", err)
			f.Close()
		} else if err := d.nbd.Resume(ctx, s); err != nil {
			d.log.Warn("a client that waited for this start is disconnected, because its connection could not be taken over", "err", err)
		}
	}
}

// takeState adds the suspended connections in the file f to states, and empties the file. If this process crashed
// before systemd had dropped the file, the next process would otherwise resume from outdated state, in the middle of a
// request.
func takeState(f *os.File, states map[uint64]nbd.Suspended) error {
	var read map[uint64]nbd.Suspended
	if err := errors.Join(json.NewDecoder(io.NewSectionReader(f, 0, math.MaxInt64)).Decode(&read), f.Truncate(0)); err != nil {
		return fmt.Errorf("read their state: %w", err)
	}
	maps.Copy(states, read)
	return nil
}

var _ nbd.Resumer = (*exports)(nil)

// Resume implements nbd.Resumer. The permissions of the new configuration apply.
func (e *exports) Resume(ctx context.Context, c *nbd.Client, state []byte) (nbd.Disk, error) {
	s, err := door.ParseState(state)
	if err == nil {
		err = e.admission.enter(ctx, &session{Request: &s.Request, client: c, writes: !s.Request.Export.ReadOnly})
	}
	if err != nil {
		return nil, err
	}
	t := e.resumedTenant(c, &s.Request)
	disk, err := e.door.Resume(ctx, &s, c, e.originOf(c, s.Request, t))
	if err != nil && t != nil {
		e.tenants.drop(t, c, false)
	}
	return disk, err
}
