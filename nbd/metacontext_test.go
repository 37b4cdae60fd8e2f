package nbd_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/internal/proto"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// marked are Exports with contexts of their own. Of "x:odd" each second block is marked, "x:gone" cannot be read.
type marked struct{ nbdtest.Exports }

func (e marked) ListMeta(context.Context, *nbd.Client, string) ([]string, error) {
	return []string{"x:odd", "x:gone", "y:other"}, nil
}

func (e marked) Open(ctx context.Context, c *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	d, info, err := e.Exports.Open(ctx, c, name)
	return markedDisk{d}, info, err
}

type markedDisk struct{ nbd.Disk }

func (d markedDisk) ReadMeta(_ context.Context, name string, off, n int64, limit int) (list []nbd.Mark, err error) {
	if name != "x:odd" {
		return nil, errors.New("the mark is gone")
	}
	for ; n > 0 && len(list) < limit; off, n = off+4096, n-4096 {
		list = append(list, nbd.Mark{Len: 4096, Flags: uint32(off / 4096 % 2)})
	}
	return list, nil
}

func TestExportsAddMetadataContexts(t *testing.T) {
	s := serve(t, nbd.Options{Exports: marked{nbdtest.Exports{"disk": memDisk()}}})
	c := greeted(t, pipe(t, s, false))
	if err := c.StructuredReplies(); err != nil {
		t.Fatal(err)
	}
	for _, q := range []struct {
		opt           uint32
		queries, want []string
	}{
		{proto.OptListMetaContext, nil, []string{proto.ContextAllocation, "x:odd", "x:gone", "y:other"}},
		{proto.OptListMetaContext, []string{"x:"}, []string{"x:odd", "x:gone"}},
		{proto.OptListMetaContext, []string{"x", "x:od"}, nil},
		{proto.OptSetMetaContext, []string{"x:"}, nil},
		{proto.OptSetMetaContext, []string{"x:gone"}, []string{"x:gone"}},
		{proto.OptSetMetaContext, []string{"x:odd", "base:allocation", "x:odd"}, []string{proto.ContextAllocation, "x:odd"}},
	} {
		if got, err := c.MetaContext(q.opt, "disk", q.queries...); err != nil || !slices.Equal(got, q.want) {
			t.Errorf("option %d %q: %q, %v, want %q", q.opt, q.queries, got, err, q.want)
		}
	}
	if err := c.Go("disk"); err != nil {
		t.Fatal(err)
	}
	got := do(t, c, nbdtest.Request{Cmd: proto.CmdBlockStatus, Off: 4096, Length: 12288}, 0)
	want := map[string][]nbdtest.Descriptor{"x:odd": {{Length: 4096, Flags: 1}, {Length: 4096}, {Length: 4096, Flags: 1}}}
	if !reflect.DeepEqual(got.Meta, want) || len(got.Extents) == 0 {
		t.Errorf("block status %v and %v, want %v and the allocation", got.Meta, got.Extents, want)
	}
	one := do(t, c, nbdtest.Request{Cmd: proto.CmdBlockStatus, Flags: proto.CmdFlagReqOne, Length: 12288}, 0)
	if len(one.Meta["x:odd"]) != 1 || len(one.Extents) != 1 {
		t.Errorf("REQ_ONE gives %v and %v", one.Meta, one.Extents)
	}
}

// A metadata error fails only its request; the connection stays open.
func TestUnreadableMetadataIsAnError(t *testing.T) {
	s := serve(t, nbd.Options{Exports: marked{nbdtest.Exports{"disk": memDisk()}}})
	c := greeted(t, pipe(t, s, false))
	if err := c.StructuredReplies(); err != nil {
		t.Fatal(err)
	}
	if _, err := c.MetaContext(proto.OptSetMetaContext, "disk", proto.ContextAllocation, "x:gone"); err != nil {
		t.Fatal(err)
	}
	if err := c.Go("disk"); err != nil {
		t.Fatal(err)
	}
	do(t, c, nbdtest.Request{Cmd: proto.CmdBlockStatus, Length: 4096}, proto.EIO)
	do(t, c, nbdtest.Request{Cmd: proto.CmdRead, Length: 4096}, 0)
}
