package address

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/mdlayher/socket"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// While a host is cut off from a share's clients, they may move to another site with the same address. After the repair
// they could connect to this host before its next search for a stranger, and read old data. The host cannot just fall silent,
// because clients that are switched off look the same, and new clients must find the share.
//
// So a barrier drops what the share's server sends. A client's first packet starts a search, and if that finds no stranger,
// the client's next attempt gets an answer.

const (
	// barrierPause is how long there is no new barrier after a client's packet. TCP retries at least that often.
	barrierPause = 2*time.Minute + 10*time.Second
	// barrierRetry is the time between two attempts to remove a barrier.
	barrierRetry = 500 * time.Millisecond
)

// barrier controls runBarrier.
type barrier struct {
	wake context.CancelFunc // ends the wait for a client
	stop context.CancelFunc
}

// SetCutOff tells whether the host misses the share's clients, or has none. Repeat it, because a working connection
// delays the barrier.
func (f *Floating) SetCutOff(cutOff bool) {
	alone := cutOff && !f.hasWorkingConnection()
	f.mu.Lock()
	defer f.mu.Unlock()
	switch now := time.Now(); {
	case f.barrier != nil && !cutOff:
		f.barrier.wake()
	case !cutOff: // the clients are back, so the next cut needs a barrier at once
		f.barrierAt = time.Time{}
	case f.barrier == nil && alone && now.Before(f.until) && now.After(f.barrierAt):
		if err := f.addBarrierLocked(); err != nil {
			f.barrierAt = now.Add(barrierPause)
			f.log.Warn("cannot hold back new clients until the share's address is checked", "err", err)
		}
	}
}

func (f *Floating) hasWorkingConnection() bool {
	sockets, err := f.established()
	return err != nil || slices.Contains(slices.Collect(maps.Values(stalledClients(sockets))), false)
}

func (f *Floating) addBarrierLocked() error {
	packets, err := openClientPackets(f.place.Address.Addr())
	if err != nil {
		return err
	}
	if err := addRule(f.place.barrierRule()); err != nil {
		return errors.Join(err, packets.Close())
	}
	ctx, stop := context.WithCancel(context.Background())
	waiting, wake := context.WithCancel(ctx)
	context.AfterFunc(waiting, func() { packets.Close() })
	f.barrier = &barrier{wake: wake, stop: stop}
	f.background.Go(func() { f.runBarrier(ctx, packets) })
	return nil
}

// runBarrier waits until packets has a packet or is closed, and removes the barrier once no stranger answers.
func (f *Floating) runBarrier(ctx context.Context, packets *socket.Conn) {
	_, err := packets.Read(make([]byte, 1))
	for f.isContested(ctx) || !f.removeBarrier(ctx, err == nil) {
		if !clock.Sleep(ctx, barrierRetry) {
			return
		}
	}
}

// removeBarrier reports whether the barrier is gone.
func (f *Floating) removeBarrier(ctx context.Context, clientWaits bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if ctx.Err() != nil { // Silence has removed it
		return true
	}
	if err := removeRule(f.place.barrierRule()); err != nil {
		f.log.Warn("cannot let new clients in; retrying", "err", err)
		return false
	}
	f.stopBarrierLocked()
	if clientWaits {
		f.barrierAt = time.Now().Add(barrierPause)
	}
	return true
}

func (f *Floating) stopBarrierLocked() {
	if f.barrier != nil {
		f.barrier.stop()
		f.barrier = nil
	}
}

// openClientPackets opens a socket for the TCP segments to ip, on all interfaces. A raw socket would miss them, because
// with rp_filter the barrier drops them too.
func openClientPackets(ip netip.Addr) (*socket.Conn, error) {
	etherType, protocolAt, offset := uint16(unix.ETH_P_IPV6), uint32(6), uint32(24)
	if ip.Is4() {
		etherType, protocolAt, offset = unix.ETH_P_IP, 9, 16
	}
	var program []unix.SockFilter
	require := func(size uint16, at, value uint32) {
		program = append(program, unix.SockFilter{Code: unix.BPF_LD | unix.BPF_ABS | size, K: at},
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: value, Jt: 1}, unix.SockFilter{Code: unix.BPF_RET})
	}
	require(unix.BPF_B, protocolAt, unix.IPPROTO_TCP)
	for word := range slices.Chunk(ip.AsSlice(), 4) {
		require(unix.BPF_W, offset, binary.BigEndian.Uint32(word))
		offset += 4
	}
	program = append(program, unix.SockFilter{Code: unix.BPF_RET, K: 64}) // the longest header of IPv4, and the ports

	conn, err := socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "packet", nil)
	if err != nil {
		return nil, err
	}
	filter := &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	err = errors.Join(conn.SetsockoptSockFprog(unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, filter), conn.Bind(&unix.SockaddrLinklayer{Protocol: nl.Swap16(etherType)}))
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}
