package cert

import (
	"strings"
	"testing"
)

func TestHolderIsANameOrAMailAddress(t *testing.T) {
	for name, want := range map[string]bool{
		"db1": true, "Ann": true, "ann@example.com": true, "ann.lee+ops@mail-1.example": true,
		"": false, "Ann@example.com": false, "@example.com": false, "ann@": false, "a@b@c": false, "-a@b": false, "a@b..c": false,
		"a/../b@c": false, "a b@c": false, "a@b\n": false, "a@" + strings.Repeat("b", 63): false,
	} {
		if err := CheckHolderName(name); (err == nil) != want {
			t.Errorf("%q: got %v, want valid: %t", name, err, want)
		}
	}
}
