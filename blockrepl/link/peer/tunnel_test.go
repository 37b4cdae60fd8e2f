package peer

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestTunnelNeedsThePeersOwnCertificate(t *testing.T) {
	for name, want := range map[string]string{"a": "a true", "db1": ""} {
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			keys := newTestKeys(t)
			newSide(t, n, "b", func(c *Config) {
				c.TLS = keys.config("b")
				c.Tunnel = func(_ context.Context, conn net.Conn, from record.ServerID, certified bool) {
					fmt.Fprint(conn, from, " ", certified)
				}
			}).start()
			conn, err := newSide(t, n, "a", withKeys(keys.config(name))).DialTunnel(t.Context(), mustID("b"))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if got, _ := io.ReadAll(conn); string(got) != want {
				t.Errorf("with the certificate of %s: got %q, want %q", name, got, want)
			}
		})
	}
}

func TestTunnelEndsWhenItsServerLeavesTheCluster(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		b := newSide(t, n, "b", func(c *Config) {
			c.Tunnel = func(_ context.Context, conn net.Conn, _ record.ServerID, _ bool) { io.Copy(io.Discard, conn) }
		})
		b.start()
		conn, err := newSide(t, n, "a", func(*Config) {}).DialTunnel(t.Context(), mustID("b"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		synctest.Wait()
		if err := b.Use(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(time.Second))
		if _, err := conn.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("got %v, want the end of the tunnel", err)
		}
	})
}

func TestTunnelCarriesWritesOfAnySizeOverTLS(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		keys := newTestKeys(t)
		newSide(t, n, "b", func(c *Config) {
			c.TLS = keys.config("b")
			c.Tunnel = func(_ context.Context, conn net.Conn, _ record.ServerID, _ bool) { io.Copy(conn, conn) }
		}).start()
		conn, err := newSide(t, n, "a", withKeys(keys.config("a"))).DialTunnel(t.Context(), mustID("b"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for _, size := range []int{1, recordBytesTLS + 1, batchBytes, 3*batchBytes + 5} {
			sent, got := make([]byte, size), make([]byte, size)
			rand.Read(sent)
			go conn.Write(sent)
			if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, sent) {
				t.Fatalf("%d bytes came back changed, or not at all: %v", size, err)
			}
			synctest.Wait()

			// A link's frames are short and long pieces in turn.
			pieces := [][]byte{[]byte("head"), sent, sent, []byte("between"), []byte("two"), sent, []byte("end")}
			sent = bytes.Join(pieces, nil)
			got = make([]byte, len(sent))
			go writePieces(conn.(*tunnel).Conn, pieces, []byte("scratch"))
			if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, sent) {
				t.Fatalf("pieces of %d bytes came back changed, or not at all: %v", size, err)
			}
			synctest.Wait()
		}
	})
}

func TestTunnelReportsAReadThatMayWait(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		keys := newTestKeys(t)
		const size = 3 * recordBytesTLS
		newSide(t, n, "b", func(c *Config) {
			c.TLS = keys.config("b")
			c.Tunnel = func(_ context.Context, conn net.Conn, _ record.ServerID, _ bool) {
				conn.Write(make([]byte, size))
				io.Copy(io.Discard, conn)
			}
		}).start()
		conn, err := newSide(t, n, "a", withKeys(keys.config("a"))).DialTunnel(t.Context(), mustID("b"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		reports := 0
		conn.(*tunnel).BeforeSocketRead(func() { reports++ })
		if _, err := io.ReadFull(conn, make([]byte, size)); err != nil {
			t.Fatal(err)
		}
		before := reports
		conn.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := conn.Read(make([]byte, 1)); err == nil || reports != before+1 {
			t.Errorf("a read that had to wait made %d reports and returned %v", reports-before, err)
		}
	})
}
