package commands

import (
	"strings"
	"testing"
)

// Bug: the narrowed status lacked a field that 0.4.0 prints.
func TestJSONStatusOfOneVolumeHasTheLossOfCapacity(t *testing.T) {
	atCluster(t, func(o operator) {
		const field = `"loss":`
		o.do("status --json", 0, field)
		if out := o.do("status vol0 --json", 0, field); !strings.Contains(out, `"detail":`) {
			t.Errorf("the volume's detail is missing:\n%s", out)
		}
	})
}
