package option

import (
	"errors"
	"strings"
	"testing"
)

func valuesOf(words string) Values {
	v := Values{}
	for word := range strings.FieldsSeq(words) {
		name, text, _ := strings.Cut(word, "=")
		v[name] = text
	}
	return v
}

func TestFitKeepsWhatCanHoldAndNamesTheRest(t *testing.T) {
	try := func(v Values) error {
		switch {
		case v.CheckMembers() != nil:
			return v.CheckMembers()
		case v[Tags] == "nvme":
			return errors.New("no disk has the tag")
		case v[OnDegraded] == "majority" && v[Copies] == "1":
			return errors.New("too few vote")
		case strings.Contains(v[Servers], "c"):
			return errors.New("c is draining")
		case v[Keep] == "1TiB":
			return errors.New("no space")
		}
		return nil
	}
	for _, c := range []struct{ archived, given, fit, unmet string }{
		{"copies=2 iops=500 label=shop shared=yes tags=ssd", "", "copies=2 iops=500 tags=ssd label=shop shared=yes", ""},
		{"copies=5 tags=nvme apart=zone", "", "copies=3 apart=zone", "copies=5 becomes 3: this cluster has no more servers; tags=nvme is left out: no disk has the tag"},
		{"copies=5 on_degraded=majority iops=500", "copies=1 iops=off", "copies=1 iops=off", "on_degraded=majority is left out: too few vote"},
		{"servers=b,a copies=2", "", "servers=b,a", ""},
		{"servers=b,a", "copies=3", "copies=3", ""},
		{"servers=a,x witnesses=b async=y", "", "copies=2", "servers=a,x witnesses=b is left out: this cluster has no server x; async=y is left out: this cluster has no server y"},
		{"servers=a,c", "", "copies=2", "servers=a,c is left out: c is draining"},
		{"copies=3 tags=ssd", "servers=a", "servers=a", "tags=ssd is left out: the servers are named"},
		{"image=/dev/sdb colour=red", "", "", `the option "colour" is left out: this version does not know it; image=/dev/sdb is left out: the image's path could be another device in this cluster`},
		{"keep=1TiB tags=nvme", "", "", "no space"},
		{"iops=many", "", "", `the description in the archive is malformed: iops "many"`},
	} {
		fit, unmet, err := Fit(valuesOf(c.archived), valuesOf(c.given), []string{"a", "b", "c"}, try)
		if err != nil {
			text, _, _ := strings.Cut(err.Error(), ": want")
			unmet = []string{text}
		}
		if got, why := strings.Join(fit.Words(), " "), strings.Join(unmet, "; "); got != c.fit || why != c.unmet {
			t.Errorf("%q with %q: got %q and %q, want %q and %q", c.archived, c.given, got, why, c.fit, c.unmet)
		}
	}
}
