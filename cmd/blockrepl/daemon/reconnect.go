package daemon

import (
	"encoding/json"
	"errors"
	"net/http"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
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
	for _, s := range a.list() {
		if q.SizeBytes != 0 && s.sizeBytes >= q.SizeBytes {
			continue
		}
		reconnects := s.Export.Reconnects || q.QEMU && s.Stays
		if s.Via.IsZero() && reconnects && s.Export.Volume == q.Volume && s.Export.At == "" && !s.Export.Backup {
			s.client.Abort(errResized)
			r.Connections++
		}
	}
	return r
}
