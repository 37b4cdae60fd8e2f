package client_test

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestValidNamesAreSafeFileNames(t *testing.T) {
	for name, want := range map[string]bool{
		"vol0": true, "0": true, "a.b_c-D": true, strings.Repeat("a", 64): true,
		"": false, strings.Repeat("a", 65): false, ".": false, "-a": false, "_a": false, "a/b": false, "a b": false, "ä": false, "a\n": false,
	} {
		if got := client.ValidName(name); got != want {
			t.Errorf("%q is valid: %v, want %v", name, got, want)
		}
	}
}

func TestBareIPv6AddressesAreShownWithBrackets(t *testing.T) {
	for addr, want := range map[client.Addr]string{
		"[::1]:10810": "", "[2001:db8::1]:10810": "", "[fe80::1%eth0]:10810": "", "[::]:0": "", "127.0.0.1:1": "", "host:1": "", ":10809": "",
		"::1": "[::1]:PORT", "[::1]": "[::1]:PORT", "2001:db8::1": "[2001:db8::1]:PORT", "2001:db8:0:0:0:0:0:1": "[2001:db8:0:0:0:0:0:1]:PORT", "::": "[::]:PORT",
		"::1:10810": "[::1]:10810", ":::10809": "[::]:10809", "2001:db8::1:10810": "[2001:db8::1]:10810", "2001:db8::1:8080": "[2001:db8::1]:8080",
		"2001:db8:0:0:0:0:0:1:80": "[2001:db8:0:0:0:0:0:1]:80", "fe80::1%eth0:10810": "[fe80::1%eth0]:10810", "[::1:10810]": "[::1]:10810",
	} {
		err := addr.Check()
		if want == "" && err != nil || want != "" && (err == nil || !strings.HasSuffix(err.Error(), `"`+want+`"`)) {
			t.Errorf("%s: %v, want %q", addr, err, want)
		}
	}
}
