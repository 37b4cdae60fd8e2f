package attach

import (
	"io"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestLargerSizeIsOfferedUntilTheDeviceHasIt(t *testing.T) {
	r := startServer(t)
	r.resizeTo(2 << 20)
	k := newFakeKernel(t)
	k.put("sys/nbd0/size", "2048")
	a := &attachment{device: k.device(), Options: Options{Volume: "vol0", Client: "db1", Out: io.Discard}}
	a.Servers = []client.Addr{r.addr, "127.0.0.1:1"}
	if got, larger := a.askSize(t.Context(), 0); got != 2<<20 || !larger {
		t.Errorf("got %d, %v; want 2 MiB", got, larger)
	}
	k.put("sys/nbd0/size", "4096")
	if got, larger := a.askSize(t.Context(), 0); larger {
		t.Errorf("offered %+v to a device that has it", got)
	}
}
