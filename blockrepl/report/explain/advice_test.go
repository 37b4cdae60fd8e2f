package explain

import (
	"fmt"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
)

func TestStepsSayWhereTheyRunAndWhatTheyAssert(t *testing.T) {
	say := Speaker{Volume: "db", Self: servers("a")[0], Away: true}
	for want, a := range map[string]health.Advice{
		"[b c] ":                health.PromoteAt(servers("b c")...),
		"[a] b is off for good": {Do: health.DoPromote, Off: servers("b")},
		"[a] you want to continue with what is on a":                    {Do: health.DoPromote, Loss: true},
		"[b] you want to keep the writes of b and set those of c aside": {Do: health.DoResolve, Servers: servers("b c")},
	} {
		step := say.Next([]health.Advice{a}).Steps[0]
		if got := fmt.Sprintf("%v %s", step.On, step.If); got != want {
			t.Errorf("%v: got %q, want %q", step, got, want)
		}
	}
}
