package disks_test

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Bug: the refusal counted a server that had not been asked.
func TestVolumeThatFitsNowhereIsRefusedByAll(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.Start(0, 1, 2)
		l.linked()
		for copies := 1; copies <= 3; copies++ {
			_, err := l.Servers[0].CreateVolume(t.Context(), server.VolumeOptions{Name: "huge", Size: 8 << 40, Copies: copies}, false)
			if err == nil || !strings.Contains(err.Error(), "but none can have it") {
				t.Errorf("%d copies: got %v", copies, err)
			}
		}
	})
}
