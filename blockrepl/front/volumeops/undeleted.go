package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: volume undelete, once the volume is back. Does: waits until it serves. Goes to: the command's outcome.

const (
	// electionWait is how long an undelete polls the members before it is incomplete. It leaves time for a takeover.
	electionWait = 10 * time.Second
	electionPoll = time.Second
)

// awaitUndeleted returns nil once clients can use the volume, or else an incomplete failure with the status's advice.
func (s *service) awaitUndeleted(ctx context.Context, name string) error {
	if own, ok := s.host.Volume(ctx, name); ok && isServing(own.State) {
		return nil
	}
	for began := time.Now(); ; {
		v := client.ClusterVolume{Reason: "no server reports it"}
		if list := s.host.VisibleStatus(ctx, client.StatusQuery{Volumes: []string{name}}).ClusterVolumes; len(list) > 0 {
			v = list[0]
		}
		if isServing(v.State) {
			return nil
		}
		if time.Since(began) >= electionWait || !clock.Sleep(ctx, electionPoll) {
			return errNotServing(name, &v)
		}
	}
}

func isServing(state client.VolumeState) bool {
	return state == client.StateHealthy || state == client.StateDegraded || state == client.StateCatchingUp
}

func errNotServing(name string, v *client.ClusterVolume) error {
	next := "check with: " + finding.Run("status", name).Text
	if v.Next != "" {
		next = v.Next + "; then " + next
	}
	text := fmt.Sprintf("volume %s is undeleted, but clients cannot use it yet: %s", name, cmp.Or(v.Reason, string(v.State)))
	return &operation.Failure{Status: http.StatusInternalServerError,
		Body: client.CommandError{Text: text, Next: next, Code: client.CodeIncomplete, Cause: client.CauseState}}
}
