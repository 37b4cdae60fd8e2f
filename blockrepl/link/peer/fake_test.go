package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// These tests run Links without servers, with volumes that only record their input. They use testing/synctest
// and an in-memory network.

// side is one server's links.
type side struct {
	*Links
	t       *testing.T
	log     logBuffer
	volumes []*fakeVolume // vol0, vol1
}

// newSide makes the links of a server a, b or c. The first byte of its incarnation is that of its id.
func newSide(t *testing.T, n Net, id string, change func(*Config)) *side {
	t.Helper()
	s := &side{t: t, volumes: []*fakeVolume{{tag: wire.Tag("vol0")}, {tag: wire.Tag("vol1")}}}
	began := time.Now().Add(-time.Hour)
	cfg := Config{
		Cluster: "lab", Self: mustID(id), Incarnation: record.Incarnation{id[0]}, Software: "test", Listen: id,
		Servers: []ServerAddr{{mustID("a"), "a"}, {mustID("b"), "b"}}, Timeout: time.Second, Net: n,
		Clock:  func() replica.Time { return replica.Time(time.Since(began)) },
		Rand:   func() uint64 { return uint64(time.Since(began)) + uint64(id[0]) },
		Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
		Volumes: func() (list []Volume) {
			for _, v := range s.volumes {
				list = append(list, v)
			}
			return list
		},
		Named: func(string) bool { return false },
		Volume: func(tag uint64) Volume {
			for _, v := range s.volumes {
				if v.tag == tag {
					return v
				}
			}
			return nil
		},
	}
	if change != nil {
		change(&cfg)
	}
	s.Links = New(cfg)
	return s
}

// start starts the links and ends them with the test.
func (s *side) start() *side {
	s.t.Helper()
	if err := s.Start(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { s.Stop(false) })
	return s
}

// await waits for the link to another server and returns it.
func (s *side) await(id string) *Link {
	s.t.Helper()
	for range 1000 {
		if s.To(mustID(id)) != nil {
			synctest.Wait() // if both sides dialled at once, one link or both may close
			if l := s.To(mustID(id)); l != nil {
				return l
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	s.t.Fatalf("no link to %s; the log says\n%s", id, s.log.String())
	return nil
}

// pair returns two sides and their link. Only a dials, so that no second link replaces it.
func pair(t *testing.T, n Net) (a, b *side, l *Link) {
	t.Helper()
	a = newSide(t, n, "a", nil).start()
	b = newSide(t, n, "b", func(c *Config) { c.Net = deafNet{n} }).start()
	return a, b, a.await("b")
}

// deafNet fails every dial.
type deafNet struct{ Net }

func (deafNet) Dial(context.Context, string) (net.Conn, error) { return nil, errors.New("unreachable") }

// fakeVolume is a Volume that records its events and messages.
type fakeVolume struct {
	tag   uint64
	aloof atomic.Bool  // no server concerns it
	used  atomic.Bool  // it has clients
	slow  atomic.Int64 // how long Receive takes, as a time.Duration
	frame func(dst []*record.Record, epoch record.Epoch, from, to record.Seq) (*wire.Append, error)

	mu       sync.Mutex
	events   []replica.Event
	messages []wire.Message
	warnings int
}

func (v *fakeVolume) Tag() uint64                                            { return v.tag }
func (v *fakeVolume) Concerns(record.ServerID) bool                          { return !v.aloof.Load() }
func (v *fakeVolume) InSync() []roster.Server                                { return nil }
func (v *fakeVolume) MayHaveClients() bool                                   { return v.used.Load() }
func (v *fakeVolume) Leaving() *wire.Leaving                                 { return &wire.Leaving{Reason: "bye", Restart: true} }
func (v *fakeVolume) CatchUpDelay(record.ServerID, record.Seq) time.Duration { return 0 }

func (v *fakeVolume) Warn(string, ...any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.warnings++
}

func (v *fakeVolume) Post(ev replica.Event) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.events = append(v.events, ev)
}

func (v *fakeVolume) Receive(_ *Link, m wire.Message) {
	time.Sleep(time.Duration(v.slow.Load()))
	v.mu.Lock()
	defer v.mu.Unlock()
	v.messages = append(v.messages, m)
}

func (v *fakeVolume) Frame(dst []*record.Record, epoch record.Epoch, from, to record.Seq) (*wire.Append, bool, error) {
	m, err := v.frame(dst, epoch, from, to)
	return m, false, err
}

// received returns the events and messages since the last call.
func (v *fakeVolume) received() (events []replica.Event, messages []wire.Message) {
	synctest.Wait()
	v.mu.Lock()
	defer v.mu.Unlock()
	events, messages = v.events, v.messages
	v.events, v.messages = nil, nil
	return events, messages
}

// down returns the reason of the volume's last LinkDown.
func (v *fakeVolume) down() (reason string) {
	events, _ := v.received()
	for _, ev := range events {
		if d, ok := ev.(replica.LinkDown); ok {
			reason = d.Reason
		}
	}
	return reason
}

// logBuffer keeps log lines.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

func (b *logBuffer) count(text string) int { return strings.Count(b.String(), text) }

func mustID(s string) record.ServerID { return record.MustServerID(s) }

// inBubble calls f with a network.
func inBubble(t *testing.T, f func(t *testing.T, n *peertest.Net)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, new(peertest.Net)) })
}

// withKeys enables TLS.
func withKeys(cfg *tls.Config) func(*Config) { return func(c *Config) { c.TLS = cfg } }
