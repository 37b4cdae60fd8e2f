package restorewatch

import (
	"errors"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestOnlyAJobWithoutEffectEndsWithARefusal(t *testing.T) {
	failed := func(code string) client.RestoreJobVolume {
		return client.RestoreJobVolume{Volume: "db", Outcome: client.RestoreFailed, Code: code}
	}
	for _, c := range []struct {
		volumes    []client.RestoreJobVolume
		code, text string
	}{
		{[]client.RestoreJobVolume{failed(client.CodeRefused), {Outcome: client.RestorePresent}}, client.CodeRefused, "not restored: db"},
		{[]client.RestoreJobVolume{failed(client.CodeRefused), failed(client.CodeNotFound)}, "", "not restored: db"},
		{[]client.RestoreJobVolume{failed(client.CodeRefused), {Outcome: client.RestoreRestored}}, client.CodeIncomplete, "not restored: db"},
		{[]client.RestoreJobVolume{failed(client.CodeIncomplete)}, client.CodeIncomplete, "not restored: db"},
		{[]client.RestoreJobVolume{failed(client.CodeTimeout)}, client.CodeIncomplete, "not known to be restored: db"},
		{[]client.RestoreJobVolume{{Outcome: client.RestoreUnfinished}}, client.CodeIncomplete, "was canceled"},
	} {
		err := failureOf(&client.RestoreJob{Volumes: c.volumes}, new(client.RestoreJobRequest))
		if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != c.code || !strings.Contains(e.Text, c.text) {
			t.Errorf("%+v: got %#v, want %q with code %q", c.volumes, err, c.text, c.code)
		}
	}
}
