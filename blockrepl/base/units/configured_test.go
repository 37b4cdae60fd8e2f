package units

import "testing"

func TestRetentionIsWrittenAsADuration(t *testing.T) {
	for text, want := range map[string]string{"30d": "720h", "unlimited": "0s", "Off": "0s", "6M": "", "none": ""} {
		r := Retention(1)
		err := r.UnmarshalText([]byte(text))
		if (err != nil) != (want == "") || err == nil && r.String() != want {
			t.Errorf("%s: got %s, %v, want %q", text, r, err, want)
		}
	}
}
