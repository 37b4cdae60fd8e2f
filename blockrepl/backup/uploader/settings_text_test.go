package uploader

import (
	"maps"
	"reflect"
	"strings"
	"testing"

	"github.com/BurntSushi/toml"
)

// A key that is added to Settings must mean the same in a table and in the cluster's setting.
func TestEveryKeyIsReadAlikeFromATableAndFromText(t *testing.T) {
	samples := map[reflect.Kind][2]string{ // as text, and in TOML
		reflect.String: {"file:///a", `"file:///a"`}, reflect.Int64: {"7m", `"7m"`}, reflect.Int: {"7", "7"},
		reflect.Bool: {"true", "true"},
	}
	for i, key := range SettingKeys() {
		field := reflect.TypeFor[Settings]().Field(i).Type
		if field.Kind() == reflect.Pointer {
			field = field.Elem()
		}
		sample := samples[field.Kind()]
		if key.Name == "key" {
			sample = [2]string{"/a", `"/a"`}
		}
		if key.Name == "keep" || key.Name == "keep_removed" || key.Name == "lock" {
			sample = [2]string{"7min", `"420s"`}
		}
		want := DefaultSettings()
		if _, err := toml.Decode(key.Name+" = "+sample[1], &want); err != nil {
			t.Fatalf("%s: %v", key.Name, err)
		}
		got, err := ParseSettings(map[string]string{key.Name: sample[0]})
		if err != nil || !reflect.DeepEqual(got, want) || got.Values()[key.Name] != sample[0] {
			t.Errorf("%s: got %+v, %v; want %+v", key.Name, got, err, want)
		}
		if again, err := ParseSettings(got.Values()); err != nil || !maps.Equal(again.Values(), got.Values()) {
			t.Errorf("%s: the values %v are read as %+v, %v", key.Name, got.Values(), again, err)
		}
		if key.Help == "" {
			t.Errorf("%s has no help", key.Name)
		}
	}
}

func TestSecretsInThePlaceOfPathsAreRefusedAndNotQuoted(t *testing.T) {
	const secret = "wJalrXUtnFEMI/K7MDENG"
	for _, values := range []map[string]string{
		{"key": secret}, {"url": "s3://id:" + strings.ReplaceAll(secret, "/", "") + "@b/p"}, {"url": "s3://b/p?credentials=" + secret},
		{"url": "s3://b/p?secret=" + secret}, {"secret_key": secret}, {"keep_bases": secret},
	} {
		if _, err := ParseSettings(values); err == nil || strings.Contains(err.Error(), secret[:8]) {
			t.Errorf("%v: got %v", values, err)
		}
	}
}

func TestShorterKeepRemovedIsAnnounced(t *testing.T) {
	for change, announced := range map[[2]string]bool{{"", "1h"}: true, {"2h", "1h"}: true, {"1h", "2h"}: false, {"1h", "0s"}: false, {"", ""}: false,
		{"", "3min"}: true, {"", "3m"}: false} {
		was, _ := ParseSettings(map[string]string{"keep_removed": change[0]})
		next, _ := ParseSettings(map[string]string{"keep_removed": change[1]})
		if text := next.RemovedExpiry(&was); (text != "") != announced {
			t.Errorf("%q: got %q", change, text)
		}
	}
}
