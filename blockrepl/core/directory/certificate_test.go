package directory

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

func at(second int64) time.Time { return time.Unix(second, 0).UTC() }

func TestRevocationCoversOnlyWhatItsHolderHad(t *testing.T) {
	metadata := metadataOf(
		Revocation{Name: "a", Until: at(100)}.Entry(), Revocation{Name: "a", Until: at(50)}.Entry(),
		Revocation{Role: "client", Name: "db", Until: at(50)}.Entry(), Revocation{Role: "client", Name: "db", Until: at(100)}.Entry(),
		Revocation{Serial: "1f", Name: "one"}.Entry(), Replacement("b", at(100)).Entry(),
		Server{ID: c, Standing: Standing{Change: 1, State: Retired}}.Entry())
	for cert, want := range map[Certificate]bool{
		{"client", "a", "1", at(100)}:    true,
		{"admin", "a", "1", at(100)}:     true,
		{"client", "a", "1", at(101)}:    false,
		{ServerRole, "a", "1", at(1)}:    false,
		{"client", "db", "1", at(99)}:    true,
		{"admin", "db", "1", at(99)}:     false,
		{"client", "one", "1f", at(900)}: true,
		{"client", "one", "2f", at(900)}: false,
		{"client", "two", "1f", at(900)}: false,
		{ServerRole, "b", "1", at(99)}:   true,
		{ServerRole, "b", "1", at(100)}:  false,
		{ServerRole, "c", "1", at(900)}:  true,
		{"client", "c", "1", at(900)}:    false,
	} {
		if got := metadata.Revokes(cert) != nil || metadata.Retires(cert); got != want {
			t.Errorf("%+v: refused %t, want %t", cert, got, want)
		}
	}
}

func TestOnlyAnotherMachineVoidsAServersCertificate(t *testing.T) {
	first := Credential{Server: a, Version: 9, Incarnation: record.Incarnation{1}, Serial: "1", Issued: at(100)}
	for _, tt := range []struct {
		name           string
		inc            byte
		issued         int64
		renewed, voids bool
	}{
		{"a new certificate by hand", 1, 200, false, false},
		{"the certificate of before", 1, 50, false, false},
		{"a lost disk", 2, 100, false, false},
		{"a lost disk, and the certificate of before a renewal", 2, 50, false, false},
		{"a renewal on an empty mount point", 2, 200, true, false},
		{"a new machine", 2, 200, false, true},
	} {
		next := Credential{Server: a, Incarnation: record.Incarnation{tt.inc}, Serial: "2", Issued: at(tt.issued)}
		metadata := metadataOf(first.Entry())
		metadata, _ = metadata.Merge(metadata.Announce(next, tt.renewed)...)
		now, _ := metadata.Credential(a)
		if voids := metadata.Revokes(first.Certificate()) != nil; voids != tt.voids || metadata.Revokes(next.Certificate()) != nil || now.Serial != "2" {
			t.Errorf("%s: the revocations are %+v, and the credential is %+v", tt.name, metadata.Revocations(), now)
		}
	}
}
