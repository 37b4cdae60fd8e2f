package restorer

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restore_feed.go. Does: while this server's link is the limit, sends a batch to one member, which passes it
// on. The conditions are those of package detour, which can carry only records. Goes to: restore_feed.go again, which
// sends the batch to each member that has not confirmed it.

// detourStep's answer lists the servers that have applied the batch. Its request is little-endian:
//
//	u8 count, that many [8] server ids; i64 nanoseconds that bytes wait for the sender's link; the batch
var detourStep = relay.Route[relay.Bytes, []record.ServerID]{Path: "/v1/volumes/{name}/restore-detour", Bulk: true}

// detourTimeouts bounds a detour, as a multiple of the peer timeout. Later batches wait for it, so it must end well
// before their calls do.
const detourTimeouts = batchTimeouts / 2

// detour returns those of servers that have applied the batch with that number. They take turns as the relay.
func (s *Service) detour(ctx context.Context, v *volume.Volume, servers []record.ServerID, number uint64, batch []byte) []record.ServerID {
	busy, wait := s.server.Host().Links.Busy(servers)
	if len(busy) < 2 || isLast(batch) { // a single queue shows only that one member's path is slow
		return nil
	}
	q := []byte{byte(len(busy))}
	for _, id := range busy {
		q = append(q, id[:]...)
	}
	q = append(binary.LittleEndian.AppendUint64(q, uint64(wait)), batch...)
	step := detourStep.On(v.Name(), v.UUID()).Within(detourTimeouts * s.server.Host().PeerTimeout)
	applied, _ := step.Call(ctx, s.server.Relay, busy[number%uint64(len(busy))], q) // after an error, nobody has confirmed it
	return applied
}

func (s *Service) serveDetour(ctx context.Context, v *volume.Volume, q relay.Bytes) ([]record.ServerID, error) {
	if len(q) == 0 || len(q) < 1+8*int(q[0])+8 {
		return nil, errBadBatch
	}
	ids, rest := q[1:][:8*int(q[0])], q[1+8*int(q[0]):]
	wait := time.Duration(binary.LittleEndian.Uint64(rest))
	var servers []record.ServerID
	for b := range slices.Chunk(ids, 8) {
		if id := record.ServerID(b); id == s.server.ID() || !s.server.Host().Links.To(id).Queue().Declines(wait) {
			servers = append(servers, id)
		}
	}
	v.Share.Populate.Served()
	// Half the sender's time, so that it still learns who has the batch if one member stalls.
	step := batchStep.On(v.Name(), v.UUID()).Within(detourTimeouts * s.server.Host().PeerTimeout / 2)
	return slices.Collect(maps.Keys(step.All(ctx, s.server.Relay, servers, rest[8:]).Answers())), nil
}
