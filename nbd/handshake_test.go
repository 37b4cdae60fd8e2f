package nbd_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/internal/proto"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// wantOption fails the test unless an option was answered with the error reply typ.
func wantOption(t *testing.T, err error, typ uint32) {
	t.Helper()
	var oe *nbdtest.OptionError
	if !errors.As(err, &oe) || oe.Type != typ {
		t.Fatalf("got %v, want error reply %#x", err, typ)
	}
}

// wantClosed fails the test unless the server has closed the connection.
func wantClosed(t *testing.T, c *nbdtest.Client) {
	t.Helper()
	if n, err := c.Conn.Read(make([]byte, 1)); err == nil || isTimeout(err) {
		t.Fatalf("the connection is open: %d bytes, %v", n, err)
	}
}

func isTimeout(err error) bool {
	var to interface{ Timeout() bool }
	return errors.As(err, &to) && to.Timeout()
}

func TestGreetingOffersFixedNewstyleAndNoZeroes(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	if got, want := c.HandshakeFlags, proto.FlagFixedNewstyle|proto.FlagNoZeroes; got != want {
		t.Fatalf("handshake flags %#x, want %#x", got, want)
	}
}

func TestExportNameOpensForOldClients(t *testing.T) {
	for _, tc := range []struct {
		flags  uint32
		zeroes bool
	}{{0, true}, {uint32(proto.FlagFixedNewstyle), true}, {uint32(proto.FlagNoZeroes), false}, {nbdtest.FixedNewstyle, false}} {
		t.Run(fmt.Sprintf("flags=%d", tc.flags), func(t *testing.T) {
			d := memDisk()
			c, err := nbdtest.NewClient(pipe(t, serveDisk(t, d), false), tc.flags)
			if err != nil {
				t.Fatal(err)
			}
			if err := c.ExportName("disk", tc.zeroes); err != nil {
				t.Fatal(err)
			}
			if c.Export.Size != diskSize {
				t.Fatalf("size %d, want %d", c.Export.Size, diskSize)
			}
			write(t, c, 512, pattern(512, 1))
			if got := read(t, c, 512, 512); string(got) != string(pattern(512, 1)) {
				t.Fatal("read differs from what was written")
			}
		})
	}
}

func TestUnknownExportNameClosesTheConnection(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	if err := c.SendOption(proto.OptExportName, []byte("nope")); err != nil {
		t.Fatal(err)
	}
	wantClosed(t, c)
}

func TestOnlyExportNameWithoutFixedNewstyle(t *testing.T) {
	c, err := nbdtest.NewClient(pipe(t, serveDisk(t, memDisk()), false), 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.SendOption(proto.OptList, nil); err != nil {
		t.Fatal(err)
	}
	wantClosed(t, c)
}

func TestUnknownClientFlagClosesTheConnection(t *testing.T) {
	c, err := nbdtest.NewClient(pipe(t, serveDisk(t, memDisk()), false), 1<<7)
	if err != nil {
		t.Fatal(err)
	}
	wantClosed(t, c)
}

func TestAbortIsAcknowledged(t *testing.T) {
	for _, data := range []string{"", "ignored"} {
		c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
		if _, err := c.Option(proto.OptAbort, []byte(data)); err != nil {
			t.Fatal(err)
		}
		wantClosed(t, c)
	}
}

func TestListShowsOnlyPermittedExports(t *testing.T) {
	s := serve(t, nbd.Options{Exports: nbdtest.Exports{"b": memDisk(), "a": memDisk()}})
	got, err := greeted(t, pipe(t, s, false)).List()
	if want := []string{"a", "b"}; err != nil || !slices.Equal(got, want) {
		t.Fatalf("list %q, %v, want %q", got, err, want)
	}
}

func TestEmptyNameSelectsTheOnlyExport(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	if err := c.Go("", proto.InfoName); err != nil {
		t.Fatal(err)
	}
	if c.Export.Name != "disk" || c.Export.Size != diskSize {
		t.Fatalf("the empty name is %+v, want \"disk\" of %d bytes", c.Export, diskSize)
	}
}

func TestInfoAnswersWithoutOpeningTheExport(t *testing.T) {
	d := nbdtest.NewMemDisk(nbd.Info{Size: diskSize, Description: "a disk", PreferredBlock: 8192})
	c := greeted(t, pipe(t, serveDisk(t, d), false))
	got, err := c.Info("disk", proto.InfoName, proto.InfoDescription, proto.InfoBlockSize, 999)
	if err != nil {
		t.Fatal(err)
	}
	want := nbdtest.Export{Size: diskSize, Flags: got.Flags, Name: "disk", Description: "a disk", MinBlock: 1, Preferred: 8192, Maximum: 32 << 20}
	if got != want {
		t.Fatalf("info %+v, want %+v", got, want)
	}
	plain, err := c.Info("disk")
	if want := (nbdtest.Export{Size: diskSize, Flags: got.Flags}); err != nil || plain != want {
		t.Fatalf("info without items %+v, %v, want %+v", plain, err, want)
	}
	if _, err := c.Option(proto.OptAbort, nil); err != nil {
		t.Fatal(err)
	}
	wantClosed(t, c)
	if d.Closed() != 0 {
		t.Fatal("INFO opened the disk")
	}
}

func TestNonDefaultBlockSizesAreSentUnasked(t *testing.T) {
	d := nbdtest.NewMemDisk(nbd.Info{Size: diskSize, MinBlock: 512})
	c := greeted(t, pipe(t, serveDisk(t, d), false))
	if err := c.Go("disk"); err != nil {
		t.Fatal(err)
	}
	if c.Export.MinBlock != 512 || c.Export.Preferred != 4096 {
		t.Fatalf("reported %+v, want blocks of 512 and 4096", c.Export)
	}
}

func TestGoAfterRefusedGo(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	wantOption(t, c.Go("nope"), proto.RepErrUnknown)
	if err := c.Go("disk"); err != nil {
		t.Fatal(err)
	}
	if got := read(t, c, 0, 512); len(got) != 512 {
		t.Fatalf("read %d bytes, want 512", len(got))
	}
}

func TestTransmissionFlagsMatchTheExport(t *testing.T) {
	const always = proto.FlagHasFlags | proto.FlagSendFlush | proto.FlagSendFUA | proto.FlagSendCache
	const writable = proto.FlagSendTrim | proto.FlagSendWriteZeroes
	for _, tc := range []struct {
		info       nbd.Info
		structured bool
		want       uint16
	}{
		{nbd.Info{}, false, always | writable},
		{nbd.Info{}, true, always | writable | proto.FlagSendDF},
		{nbd.Info{FastZero: true}, false, always | writable | proto.FlagSendFastZero},
		{nbd.Info{MultiConn: true}, false, always | writable | proto.FlagCanMultiConn},
		{nbd.Info{Rotational: true}, false, always | writable | proto.FlagRotational},
		{nbd.Info{ReadOnly: true, FastZero: true}, false, always | proto.FlagReadOnly},
	} {
		tc.info.Size = diskSize
		c := greeted(t, pipe(t, serveDisk(t, nbdtest.NewMemDisk(tc.info)), false))
		if tc.structured {
			if err := c.StructuredReplies(); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.Go("disk"); err != nil {
			t.Fatal(err)
		}
		if c.Export.Flags != tc.want {
			t.Errorf("%+v, structured %v: flags %#x, want %#x", tc.info, tc.structured, c.Export.Flags, tc.want)
		}
	}
}

func TestUnknownOptionIsUnsupported(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	for _, opt := range []uint32{0, proto.OptPeekExport, proto.OptExtendedHeaders, 0xffffffff} {
		_, err := c.Option(opt, []byte("some data"))
		wantOption(t, err, proto.RepErrUnsup)
	}
	if err := c.Go("disk"); err != nil {
		t.Fatalf("after unknown options: %v", err)
	}
}

func TestMalformedOptionsAreInvalidAndKeepTheConnection(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	if err := c.StructuredReplies(); err != nil {
		t.Fatal(err)
	}
	u32 := func(n uint32, rest string) string { return string(binary.BigEndian.AppendUint32(nil, n)) + rest }
	for _, tc := range []struct {
		opt  uint32
		data string
	}{
		{proto.OptList, "x"}, {proto.OptStructuredReply, "x"}, {proto.OptStartTLS, "x"},
		{proto.OptGo, ""}, {proto.OptGo, "abc"}, {proto.OptGo, u32(0, "")}, {proto.OptGo, u32(0, "\x00")},
		{proto.OptInfo, u32(5, "disk\x00\x00")}, {proto.OptInfo, u32(0xffffffff, "disk\x00\x00")},
		{proto.OptGo, u32(4, "disk\x00\x01")}, {proto.OptGo, u32(4, "disk\x00\x00\x00")},
		{proto.OptGo, u32(4, "di\x00k\x00\x00")}, {proto.OptGo, u32(4, "di\xffk\x00\x00")},
		{proto.OptInfo, u32(4097, strings.Repeat("x", 4097)+"\x00\x00")},
		{proto.OptSetMetaContext, ""}, {proto.OptSetMetaContext, u32(4, "disk")},
		{proto.OptSetMetaContext, u32(4, "disk"+u32(1, ""))},
		{proto.OptListMetaContext, u32(4, "disk"+u32(1, u32(100, "base:")))},
		{proto.OptListMetaContext, u32(4, "disk"+u32(0, "trailing"))},
	} {
		_, err := c.Option(tc.opt, []byte(tc.data))
		var oe *nbdtest.OptionError
		if !errors.As(err, &oe) || oe.Type != proto.RepErrInvalid {
			t.Errorf("option %d with %.20q: %v, want invalid", tc.opt, tc.data, err)
		}
	}
	if err := c.Go("disk"); err != nil {
		t.Fatalf("after malformed options: %v", err)
	}
}

func TestLongOptionIsTooBig(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	_, err := c.Option(proto.OptGo, make([]byte, 1<<20))
	wantOption(t, err, proto.RepErrTooBig)
	if err := c.StructuredReplies(); err != nil {
		t.Fatal(err)
	}
	_, err = c.MetaContext(proto.OptSetMetaContext, "disk", make([]string, 65)...)
	wantOption(t, err, proto.RepErrTooBig)
	if err := c.Go("disk"); err != nil {
		t.Fatalf("after long options: %v", err)
	}
}

func TestMetaContextNeedsStructuredReplies(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	for _, opt := range []uint32{proto.OptListMetaContext, proto.OptSetMetaContext} {
		_, err := c.MetaContext(opt, "disk", proto.ContextAllocation)
		wantOption(t, err, proto.RepErrInvalid)
	}
}

func TestMetaContextQueries(t *testing.T) {
	c := greeted(t, pipe(t, serveDisk(t, memDisk()), false))
	if err := c.StructuredReplies(); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		opt     uint32
		queries []string
		want    bool
	}{
		{proto.OptListMetaContext, nil, true},
		{proto.OptListMetaContext, []string{"base:"}, true},
		{proto.OptListMetaContext, []string{"x-foo:", "base:allocation"}, true},
		{proto.OptListMetaContext, []string{"base:dirty", "qemu:", "nocolon", ""}, false},
		{proto.OptSetMetaContext, nil, false},
		{proto.OptSetMetaContext, []string{"base:"}, false},
		{proto.OptSetMetaContext, []string{"base:allocation", "base:allocation"}, true},
		{proto.OptSetMetaContext, []string{"x-foo:bar"}, false},
	} {
		got, err := c.MetaContext(tc.opt, "disk", tc.queries...)
		if err != nil {
			t.Fatalf("option %d %q: %v", tc.opt, tc.queries, err)
		}
		var want []string
		if tc.want {
			want = []string{proto.ContextAllocation}
		}
		if !slices.Equal(got, want) {
			t.Errorf("option %d %q: %q, want %q", tc.opt, tc.queries, got, want)
		}
	}
	_, err := c.MetaContext(proto.OptSetMetaContext, "nope", proto.ContextAllocation)
	wantOption(t, err, proto.RepErrUnknown)
}

// A selection holds for the export it was made for, until the next SET, even one that fails.
func TestMetaContextSelectionIsForOneExport(t *testing.T) {
	for _, tc := range []struct {
		name string
		sets []string // export names of the SETs; those with a "!" fail
		want uint32
	}{
		{"same export", []string{"disk"}, 0},
		{"another export", []string{"other"}, proto.EINVAL},
		{"failed afterwards", []string{"disk", "!"}, proto.EINVAL},
		// Bug: a SET that was too long to look at left the selection before it in force.
		{"too long afterwards", []string{"disk", strings.Repeat("!", 20<<10)}, proto.EINVAL},
		{"the last one counts", []string{"other", "disk"}, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := serve(t, nbd.Options{Exports: nbdtest.Exports{"disk": memDisk(), "other": memDisk()}})
			c := greeted(t, pipe(t, s, false))
			if err := c.StructuredReplies(); err != nil {
				t.Fatal(err)
			}
			var id uint32
			for _, name := range tc.sets {
				if _, err := c.MetaContext(proto.OptSetMetaContext, name, proto.ContextAllocation); (err != nil) != strings.HasPrefix(name, "!") {
					t.Fatal(err)
				}
				id = max(id, c.ContextID)
			}
			if err := c.Go("disk"); err != nil {
				t.Fatal(err)
			}
			c.ContextID = id
			do(t, c, nbdtest.Request{Cmd: proto.CmdBlockStatus, Length: 4096}, tc.want)
		})
	}
}

// policy is Exports that answer everything with one error.
type policy struct {
	nbdtest.Exports
	err error
}

func (p policy) List(context.Context, *nbd.Client) ([]string, error) { return nil, p.err }
func (p policy) Describe(context.Context, *nbd.Client, string) (nbd.Info, error) {
	return nbd.Info{}, p.err
}
func (p policy) Open(context.Context, *nbd.Client, string) (nbd.Disk, nbd.Info, error) {
	return nil, nbd.Info{}, p.err
}

func TestExportRefusalsReachTheClient(t *testing.T) {
	for _, tc := range []struct {
		err  error
		typ  uint32
		text string
	}{
		{fmt.Errorf("export \"disk\": %w", nbd.ErrUnknownExport), proto.RepErrUnknown, "no such export"},
		{fmt.Errorf("held by db1: %w", nbd.ErrNotPermitted), proto.RepErrPolicy, "held by db1"},
		{nbd.ErrTLSRequired, proto.RepErrTLSReqd, "TLS"},
		{errors.New("secret detail"), proto.RepErrUnknown, "not available"},
	} {
		c := greeted(t, pipe(t, serve(t, nbd.Options{Exports: policy{err: tc.err}}), false))
		_, errList := c.List()
		_, errInfo := c.Info("disk")
		for _, err := range []error{errList, errInfo, c.Go("disk")} {
			wantOption(t, err, tc.typ)
			if !strings.Contains(err.Error(), tc.text) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%v: the client got %v", tc.err, err)
			}
		}
	}
}

func TestHangClosesNegotiationWithoutReply(t *testing.T) {
	c := greeted(t, pipe(t, serve(t, nbd.Options{Exports: policy{err: nbd.ErrHang}}), false))
	if err := c.Go("disk"); !errors.Is(err, io.EOF) {
		t.Fatalf("go: %v, want the end of the stream", err)
	}
}

func TestInvalidInfoIsRefusedAndItsDiskClosed(t *testing.T) {
	for _, info := range []nbd.Info{{Size: -1}, {Size: 4096, MinBlock: 3}, {Size: 4096, PreferredBlock: 5000}, {Size: 4096, MinBlock: 1 << 17}} {
		d := nbdtest.NewMemDisk(info)
		c := greeted(t, pipe(t, serveDisk(t, d), false))
		wantOption(t, c.Go("disk"), proto.RepErrUnknown)
		if d.Closed() != 1 {
			t.Errorf("%+v: closed %d times, want once", info, d.Closed())
		}
	}
}

// nbdinfo --list and qemu-nbd --list, which ask about each export over one connection, were cut off at the 32nd, and
// after 10 s.
func TestClientMayAskAboutEveryExport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const many = 100
		exports := nbdtest.Exports{}
		for i := range many {
			exports[fmt.Sprint(i)] = memDisk()
		}
		conn := pipe(t, serve(t, nbd.Options{Exports: exports}), false)
		if err := conn.SetDeadline(time.Time{}); err != nil {
			t.Fatal(err)
		}
		c := greeted(t, conn)
		if err := c.StructuredReplies(); err != nil {
			t.Fatal(err)
		}
		names, err := c.List()
		if err != nil || len(names) != many {
			t.Fatalf("list: %d names, %v", len(names), err)
		}
		for _, name := range names {
			if _, err := c.Info(name); err != nil {
				t.Fatalf("export %s: %v", name, err)
			}
			time.Sleep(200 * time.Millisecond)
			if _, err := c.MetaContext(proto.OptListMetaContext, name); err != nil {
				t.Fatalf("contexts of export %s: %v", name, err)
			}
		}
	})
}
