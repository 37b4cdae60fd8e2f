package trust

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// A revocation covers the certificates issued up to some time, and is never taken back. A clock that is far ahead would
// lock a name out until that time, and one that is far behind would miss certificates. So no single clock decides.

// now asks for the cluster's time, and reports whether most of the servers that answer agree on it within skewMax.
func (g *Guard) now(ctx context.Context) (time.Time, bool) {
	r := g.opt.Clocks.read(ctx)
	return agreedTime(r.own, slices.Collect(maps.Values(r.others)), skewMax)
}

// checkIssued refuses a new machine's certificate that is dated skewMax or more in the future. Replacing the old
// machine revokes all certificates up to that date, which would lock the id out until then.
func (g *Guard) checkIssued(ctx context.Context, c directory.Certificate) error {
	if now, _ := g.now(ctx); c.Issued.Sub(now) >= skewMax {
		return fmt.Errorf("the new certificate is dated %s, but most servers say that it is %s: correct the clock of the CA's host",
			c.Issued.Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}
