package gateway

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
)

// Comes from: an export that must leave some bytes to the next gateway. Does: repeats the request through a failover of the
// servers. Goes to: package share/arbiter on the volume's master, which explains why the bytes are safe.

// stateTimeout bounds one attempt to load or store.
const stateTimeout = 4 * time.Second

var stateRetry = backoff.Between(20*time.Millisecond, election.ReportEvery/2)

// ErrLost is the error of a State whose gateway no longer holds the volume.
var ErrLost = errors.New("the gateway no longer holds the volume")

// state is the State of one tenure.
type state struct {
	client  *client.Client
	request election.StateRequest // its Number is guarded by turn
	turn    chan struct{}         // has an element while a call runs
	lasts   context.Context
	end     func() // makes the running and all later calls fail
}

func newState(g *gateway, s *Share, token uint64) *state {
	st := &state{client: g.Client, turn: make(chan struct{}, 1)}
	st.request = election.StateRequest{VolumeID: s.VolumeID, Serial: s.Serial, Gateway: g.Name, Token: token}
	st.lasts, st.end = context.WithCancel(context.Background())
	return st
}

func (st *state) Load(ctx context.Context) ([]byte, error) {
	data, err := st.call(ctx, false, nil)
	if err != nil {
		return nil, fmt.Errorf("load the share's state: %w", err)
	}
	return data, nil
}

func (st *state) Store(ctx context.Context, data []byte) error {
	if len(data) > StateBytesMax {
		return fmt.Errorf("store the share's state: it has %d bytes, and at most %d are allowed", len(data), StateBytesMax)
	}
	if _, err := st.call(ctx, true, data); err != nil {
		return fmt.Errorf("store the share's state: %w", err)
	}
	return nil
}

func (st *state) call(ctx context.Context, store bool, data []byte) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(st.lasts, func() { cancel(ErrLost) })()
	select {
	case st.turn <- struct{}{}:
		defer func() { <-st.turn }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	for pause := time.Duration(0); st.lasts.Err() == nil; {
		reply, err := st.attempt(ctx, store, data)
		switch {
		case err == nil && reply.Lost:
			return nil, ErrLost
		case err == nil || isLasting(err):
			return reply.Data, err
		}
		pause = stateRetry.Next(pause)
		if !clock.Sleep(ctx, pause) {
			return nil, fmt.Errorf("%w; the last attempt: %v", context.Cause(ctx), err)
		}
	}
	return nil, ErrLost
}

func (st *state) attempt(ctx context.Context, store bool, data []byte) (reply election.StateReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	st.request.Number++
	q := st.request
	q.Store = store
	q.Data = data
	err = st.client.PostAsGateway(ctx, election.StatePath, q, &reply)
	if err == nil && reply.Number != q.Number { // an empty answer must not look like a success
		err = errors.New("the server has not answered this request")
	}
	return reply, err
}
