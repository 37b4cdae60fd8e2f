package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: resize, once the volume has grown. Does: closes the connections of clients that reconnect by
// themselves. Goes to: the client, which learns the new size in its next handshake.
//
// NBD can neither announce a size nor show whether a client reconnects. So the export name or the operator must say that.

// reconnectBodyMax bounds the request, in bytes.
const reconnectBodyMax = 1 << 10

var errResized = errors.New("the volume was resized, and the client reconnects")

func (a *admission) serveReconnect(w http.ResponseWriter, req *http.Request) {
	var q client.ReconnectRequest
	if err := json.NewDecoder(http.MaxBytesReader(w, req.Body, reconnectBodyMax)).Decode(&q); err != nil {
		admin.Refuse(w, err.Error(), "")
		return
	}
	q.SizeBytes, _ = strconv.ParseInt(req.URL.Query().Get("size_bytes"), 10, 64) // the API has refused anything but a number
	operation.Answer(w, a.reconnect(q))
}

func (a *admission) reconnect(q client.ReconnectRequest) (r client.ReconnectReport) {
	id := sync.OnceValue(func() record.VolumeID { return a.idOf(q.Volume) })
	for _, s := range a.list() {
		if q.SizeBytes != 0 && s.sizeBytes >= q.SizeBytes {
			continue
		}
		reconnects := s.Export.Reconnects || q.QEMU && s.Stays
		if s.Via.IsZero() && reconnects && s.Export.At == "" && !s.Export.Backup && s.isOf(q.Volume, id()) {
			s.client.Abort(errResized)
			r.Connections++
		}
	}
	return r
}

// isOf reports whether the session has a volume open. The id decides if it is known, because a client keeps the name
// under which it has opened a volume that was renamed since.
func (s *session) isOf(name string, id record.VolumeID) bool {
	if id.IsZero() || s.ID.IsZero() {
		return s.Export.Volume == name
	}
	return s.ID == id
}

// idOf is admission.idOf.
func (e *exports) idOf(name string) record.VolumeID {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(e.config().PeerTimeout))
	defer cancel()
	layout, _ := e.locate(ctx, name, record.VolumeID{}) // the id is zero if the volume was not found
	return layout.ID
}
