package daemon

import (
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
)

func TestOnlyGatewaysWriteToAVolumeWithAShare(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.AwaitHealthy(0)
		c.FakeGateways()
		ctx := t.Context()
		name := c.Volume.Name
		c.Must(c.Operator(0).CreateShare(ctx, name, client.CreateShareRequest{ShareSpec: client.ShareSpec{Kind: client.ShareISCSI,
			Address: netip.MustParsePrefix("10.0.0.201/24"), Initiators: []string{"iqn.2026-01.com.example:a"}}}))
		e := newExports(c.Servers[0], newAdmission(newPermissions(nil)), config.Default, slog.New(slog.DiscardHandler))
		describe := func(export client.ExportName) (nbd.Info, error) {
			export.Volume = name
			return e.Describe(ctx, &nbd.Client{}, export.String())
		}
		for _, export := range []client.ExportName{{Client: "db1", Takeover: true}, {Client: "db1", Token: 1, Begin: true}} {
			if _, err := describe(export); !errors.Is(err, nbd.ErrNotPermitted) || !strings.Contains(err.Error(), "share remove "+name) {
				t.Errorf("%s: got %v, want a refusal that names the share", export, err)
			}
		}
		for export, readOnly := range map[client.ExportName]bool{{}: true, {Token: 1, ReadOnly: true}: true, {Client: client.ShareClientPrefix + "a", Takeover: true}: false} {
			if info, err := describe(export); err != nil || info.ReadOnly != readOnly {
				t.Errorf("%s: read-only is %t, %v; want %t", export, info.ReadOnly, err, readOnly)
			}
		}
		c.Must(c.Operator(0).StopShare(ctx, name, client.StopShareRequest{}))
		for writer, want := range map[string]error{"repair": nil, client.ShareClientPrefix + "a": nbd.ErrNotPermitted} {
			if info, err := describe(client.ExportName{Client: writer, Takeover: true}); !errors.Is(err, want) || info.ReadOnly {
				t.Errorf("%s on a stopped share: read-only is %t, %v; want %v", writer, info.ReadOnly, err, want)
			}
		}
	})
}

// Bug: a writer that was cut off when a shared volume got its share could resume, and write below the gateway's file system.
func TestNoWriterResumesBesideTheGatewayOfASharedVolume(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.AwaitHealthy(0)
		c.FakeGateways()
		c.Must(c.Operator(0).Create(t.Context(), "claim", client.CreateRequest{SizeBytes: 16 << 20, Shared: true}))
		m := &backend{server: c.Servers[0]}
		wantResume := func(writer string, want error) {
			t.Helper()
			if err := m.guardShare(m.server.Volume("claim"), &client.ExportName{Client: writer}, &volume.ClientInfo{Resumed: true}); !errors.Is(err, want) {
				t.Errorf("%s resumes: got %v, want %v", writer, err, want)
			}
		}
		wantResume("mover", nil)
		c.Must(c.Operator(0).CreateShare(t.Context(), "claim", client.CreateShareRequest{ShareSpec: client.ShareSpec{Kind: client.ShareNFS, Port: client.SharePortFirst}}))
		wantResume("mover", nbd.ErrNotPermitted)
		wantResume(client.ShareClientPrefix+"a", nil)
	})
}
