package main

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// hostWithoutKernel lets a real gateway take volumes over NBD, but exports nothing and claims no address.
type hostWithoutKernel struct{ socket string }

func (hostWithoutKernel) CleanUp(context.Context) error { return nil }
func (hostWithoutKernel) Check(gateway.Share) error     { return nil }

func (hostWithoutKernel) Probe(context.Context, gateway.Share, []netip.Addr) (gateway.Reach, error) {
	return gateway.Reach{Own: netip.MustParseAddr("192.0.2.1"), Carrier: true}, nil
}

func (hostWithoutKernel) FindStranger(context.Context, gateway.Share) (string, error) { return "", nil }

func (host hostWithoutKernel) Take(_ context.Context, s gateway.Share, clientName string) (gateway.Holding, error) {
	conn, err := net.Dial("unix", host.socket)
	if err != nil {
		return nil, err
	}
	conn.SetDeadline(time.Now().Add(patience))
	h := &holding{tenure: client.NewTenure(true)}
	handshake, err := nbdclient.Greet(conn)
	if err == nil {
		name := client.ExportName{Volume: s.Volume, ID: s.VolumeID, Client: clientName}
		err = h.tenure.Connect(name, time.Now(), func(_ string, name client.ExportName) (export nbdclient.Export, err error) {
			h.conn, err = handshake.Go(name.String())
			if err != nil {
				return export, err
			}
			return h.conn.Export, nil
		})
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	conn.SetDeadline(time.Time{})
	return h, nil
}

type holding struct {
	tenure *client.Tenure
	conn   *nbdclient.Conn
}

func (h *holding) Tenure() string                                           { return h.tenure.Save() }
func (*holding) Lost() <-chan struct{}                                      { return nil }
func (*holding) Export(context.Context, gateway.Share, gateway.State) error { return nil }
func (*holding) Update(context.Context, gateway.Share) error                { return nil }
func (*holding) Check() error                                               { return nil }
func (*holding) Renew(time.Duration, []gateway.Connection) error            { return nil }
func (*holding) Silence() error                                             { return nil }
func (*holding) Expiries() []election.Expiry                                { return nil }
func (*holding) Connections() ([]gateway.Connection, error)                 { return nil, nil }
func (*holding) SetCutOff(bool)                                             {}
func (*holding) Space() *client.ShareSpace                                  { return nil }

func (h *holding) Release(context.Context, bool) error {
	h.conn.Disconnect()
	h.conn.Close()
	return nil
}
