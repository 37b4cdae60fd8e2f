package cert

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestListMergesFilesServersAndRevocations(t *testing.T) {
	const year = 365 * 24 * time.Hour
	dir := t.TempDir()
	ca, err := OpenOrCreateCA(filepath.Join(dir, "ca"), "lab", 2*year)
	if err != nil {
		t.Fatal(err)
	}
	issue := func(sub, role, name string, valid time.Duration) {
		if err := ca.Issue(filepath.Join(dir, sub), "lab", Request{Role: role, Name: name}, valid); err != nil {
			t.Fatal(err)
		}
	}
	issue("server-a", client.HolderServer, "a", year)
	issue("client-a", client.HolderClient, "a", year)
	issue("client-db1.old", client.HolderClient, "db1", year/2)
	issue("admin-eve", client.HolderAdmin, "eve", time.Hour)
	revokedAt := time.Now()
	issue("client-db1", client.HolderClient, "db1", year)
	list, errs := FindIssued(dir, revokedAt.Add(2*time.Hour))
	if errs != nil {
		t.Fatal(errs)
	}
	uses := func(name string, ends time.Time) client.ServerStatus {
		return client.ServerStatus{Server: name, Certificates: []client.CertificateStatus{{Name: name, Ends: ends, State: client.CertificateValid},
			{Name: ca.Cert.Subject.CommonName, CA: true, Ends: ca.Cert.NotAfter}}}
	}
	own := list[slices.IndexFunc(list, func(l Listed) bool { return l.Role == client.HolderServer })]
	var got []string
	for _, l := range Complete(list, []client.ServerStatus{uses("a", own.Ends), uses("b", own.Ends)}, []client.Revocation{
		{Name: "db1", Role: client.HolderClient, Until: revokedAt, Cause: client.CauseRevoked},
		{Name: "a", Until: revokedAt, Cause: client.CauseRevoked},
		{Name: "c", Role: client.HolderServer, Cause: client.CauseRetired},
	}) {
		got = append(got, fmt.Sprint(l.Role, " ", l.Name, " ", l.State, " ", l.UsedBy))
	}
	want := []string{"ca blockrepl CA lab valid [a b]", "server a valid [a]", "server b valid [b]", "server c retired []",
		"client a revoked []", "client db1 revoked []", "client db1 valid []", "admin eve ended []"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestListHasARegisteredCertificateOnce(t *testing.T) {
	now := time.Now()
	files := []Listed{{Name: "eve", Role: client.HolderAdmin, Serial: "1", Issued: now, State: "valid", File: "eve.pem"}}
	list := AddRegistered(files, []client.IssuedCertificate{{Name: "eve", Role: client.HolderAdmin, Serial: "1", Issued: now},
		{Name: "ann", Role: client.HolderAdmin, Serial: "2", Issued: now}})
	list = Complete(list, nil, []client.Revocation{{Name: "ann", Until: now, Cause: client.CauseRevoked}})
	if len(list) != 2 || list[0].State != client.CauseRevoked || !list[1].Registered || list[1].File == "" {
		t.Errorf("got %+v, want ann as revoked, and the file of eve as registered", list)
	}
}
