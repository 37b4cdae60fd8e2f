package provision

import (
	"net/netip"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a client that was suspended before a stop or a removal counted as gone, and continued after a rollback.
func TestChangeAfterAnyWithdrawalIsARisk(t *testing.T) {
	before := writers.Entry{Identity: "mkfs", Gen: 1}
	gateway := writers.Entry{Identity: election.ClientName("a"), Gen: 2}
	changed := []writers.Entry{gateway, {Identity: "fsck", Gen: 3}}

	idle := client.ShareStatus{Share: client.Share{Serial: "1"}, State: client.ShareServed}
	busy, unknown, unserved, claim, otherSerial, otherTarget := idle, idle, idle, idle, idle, idle
	busy.Clients = []netip.Addr{netip.MustParseAddr("10.0.0.7")}
	unknown.ClientsUnknown = true
	unserved.State = client.ShareUnserved
	claim.Port, claim.Authenticated = 20490, true
	otherSerial.Serial = "2"
	otherTarget.Target = "t"

	type withdrawals = []client.ShareStatus
	for _, row := range []struct {
		name      string
		withdrawn withdrawals
		writers   []writers.Entry
		want      evidence
	}{
		{"idle", withdrawals{idle}, changed, noClientsSeen},
		{"unserved", withdrawals{unserved}, changed, noClientsSeen},
		{"unknown clients", withdrawals{unknown}, changed, clientsUnknown},
		{"the clients have left since", withdrawals{busy, idle}, changed, noClientsSeen},
		{"the clients could not return", withdrawals{busy, unserved}, changed, clientsSeen},
		{"the clients had another target", withdrawals{busy, otherTarget}, changed, clientsSeen},
		{"unchanged", withdrawals{idle}, []writers.Entry{before, gateway}, 0},
		{"never served", withdrawals{unserved}, []writers.Entry{before}, 0},
		{"another serial", withdrawals{otherSerial}, changed, 0},
		{"a claim", withdrawals{claim}, changed, 0},
	} {
		entry := sharemeta.Stranded{Volume: record.VolumeID{1}}
		for _, status := range row.withdrawn {
			entry.Shares = addWithdrawn(entry.Shares, &status)
		}
		got := worstRisk([]sharemeta.Stranded{entry}, entry.Volume, &sharemeta.ShareDefinition{Serial: "1"}, &writers.ClientMap{Entries: row.writers})
		if got.evidence != row.want {
			t.Errorf("%s: got %+v, want the evidence %d", row.name, got, row.want)
		}
	}

	var stopped sharemeta.ShareDefinition
	stopped.Stopped = true
	if worstRisk(nil, record.VolumeID{1}, &stopped, &writers.ClientMap{Entries: changed}).why == "" {
		t.Error("got no risk for a stopped share whose entry is missing")
	}
}

func TestFormerDormantShareIsARiskExceptForItsOriginal(t *testing.T) {
	own, other := record.VolumeID{1}, record.VolumeID{2}
	tried := sharemeta.Stranded{Volume: record.VolumeID{3}, Shares: []sharemeta.StrandedShare{{Serial: "2", Idle: true}}}
	served := []writers.Entry{{Identity: election.ClientName("a"), Gen: 1}}
	cutOff := sharemeta.StrandedShare{Serial: "1", Clients: []netip.Addr{netip.MustParseAddr("10.0.0.7")}}
	for _, row := range []struct {
		name    string
		earlier []sharemeta.StrandedShare
		volume  record.VolumeID
		writers []writers.Entry
		want    evidence
	}{
		{"the restored volume", nil, own, nil, clientsUnknown},
		{"its clone", nil, other, nil, clientsUnknown},
		{"a clone that has had another share", nil, tried.Volume, served, clientsUnknown},
		{"its original", nil, other, served, 0},
		{"superseded while idle", []sharemeta.StrandedShare{{Serial: "1", Idle: true}}, own, served, clientsUnknown},
		{"superseded under clients", []sharemeta.StrandedShare{cutOff}, own, served, clientsSeen},
	} {
		entry := sharemeta.Stranded{Volume: own, Shares: addDormant(row.earlier, &client.Share{Serial: "1"})}
		got := worstRisk([]sharemeta.Stranded{entry, tried}, row.volume, &sharemeta.ShareDefinition{Serial: "1"}, &writers.ClientMap{Entries: row.writers})
		if got.evidence != row.want {
			t.Errorf("%s: got %+v, want the evidence %d", row.name, got, row.want)
		}
	}
}
