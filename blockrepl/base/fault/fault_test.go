package fault

import (
	"errors"
	"fmt"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestInnermostKindCounts(t *testing.T) {
	outer := Kind{Cause: client.CauseArchive, Status: 502}
	key := Kind{Cause: client.CauseWrongKey, Status: 400, Code: client.CodeBadRequest}
	plain := errors.New("plain")
	for err, want := range map[error]Kind{
		plain: {},
		fmt.Errorf("read: %w", outer.Wrap(plain)):          outer,
		outer.Wrap(fmt.Errorf("open: %w", key.New("key"))): key,
		outer.Wrap(Because(client.CauseHeld, plain)):       {Cause: client.CauseHeld, Status: 502},
	} {
		if got := KindOf(err); got != want {
			t.Errorf("%v: got %+v, want %+v", err, got, want)
		}
	}
}
