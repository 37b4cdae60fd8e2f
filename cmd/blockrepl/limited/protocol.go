package limited

import (
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A connection carries one question and its answer. Each is a JSON object after its length, 4 bytes big-endian.
// Unknown fields are ignored, and unknown questions refused. After askTunnel the connection is a tunnel of package
// door, and there is no answer.

const (
	questionMax = 4 << 10  // bytes
	answerMax   = 32 << 20 // bytes; a status of some thousand volumes
	// askWait bounds a question, from the dial to the answer.
	askWait = 15 * time.Second
	// helloEvery is the interval at which a door (proxy) sends its hello to each server, if there are few servers;
	// see helloInterval.
	helloEvery = 5 * time.Second
)

// helloInterval returns the interval between a door's rounds of hellos. It grows with the number of servers, so that a
// door sends at most four hellos a second on average.
func helloInterval(servers int) time.Duration {
	return max(helloEvery, time.Duration(servers)*time.Second/4)
}

type ask string

const (
	askServers ask = "servers" // the door's periodic hello, answered with the list of servers
	askLocate  ask = "locate"
	askGone    ask = "gone"
	askExports ask = "exports"
	askStatus  ask = "status"
	askTunnel  ask = "tunnel"
	askUsed    ask = "used" // a client has shown a certificate to the door
)

type question struct {
	Ask    ask             `json:"ask"`
	Volume string          `json:"volume,omitempty"`
	ID     record.VolumeID `json:"id,omitzero"`

	// Version, UpSeconds and Addr describe the door, and are set only in a hello (askServers).
	Version   string      `json:"version,omitempty"`
	UpSeconds int64       `json:"up_seconds,omitempty"`
	Addr      client.Addr `json:"addr,omitempty"` // where the door accepts its certificate's renewal

	Certificate []byte `json:"certificate,omitempty"` // DER; set only with askUsed
}

// Addresses says where servers listen for their peers.
type Addresses map[record.ServerID][]string

// Distrusted tells a door which servers and clients to refuse.
type Distrusted struct {
	Retired []record.ServerID      `json:"retired,omitempty"`
	Revoked []directory.Revocation `json:"revoked,omitempty"`
}

type answer struct {
	Distrusted // set only in the answer to a hello
	// CutOff is set in the answer to a hello if the server has no links to a majority of the cluster.
	CutOff bool `json:"cut_off,omitempty"`

	Refused string `json:"refused,omitempty"` // why the door may not ask this
	Failed  string `json:"failed,omitempty"`  // why the server has no answer; another may have one
	// Certain is set with Refused if every server will refuse the same, once it has caught up.
	Certain bool `json:"certain,omitempty"`

	Servers Addresses   `json:"servers,omitempty"` // all servers in the answer to a hello; otherwise those in Layout
	Layout  door.Layout `json:"layout,omitzero"`
	// Layout came from a member at which clients can write; a separate field, because Layout.Current is not encoded.
	Current bool                  `json:"current,omitempty"`
	Gone    bool                  `json:"gone,omitempty"`
	Exports []string              `json:"exports,omitempty"`
	Status  *client.ClusterStatus `json:"status,omitempty"`
}

func send(w io.Writer, v any) error {
	text, err := json.Marshal(v)
	if err == nil {
		_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(text))), text...))
	}
	return err
}

func receive(r io.Reader, v any, limit uint32) error {
	var length uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return err
	}
	if length > limit {
		return fmt.Errorf("a message has %d bytes, but at most %d are allowed", length, limit)
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// abruptConn is a TLS connection that closes without sending the close_notify alert, which would block while the other end
// hangs.
type abruptConn struct{ *tls.Conn }

var _ net.Conn = abruptConn{}

func (c abruptConn) Close() error { return c.NetConn().Close() }
