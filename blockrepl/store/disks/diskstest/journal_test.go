package diskstest

import (
	"errors"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/journal"
)

func TestJournalHasTheSpaceAndTheFaultsOfItsDrive(t *testing.T) {
	rack := NewRack()
	drive := rack.Add("/mnt/d0", 1<<30)
	o := rack.Host(nil).JournalOptions(journal.Options{Dir: "/mnt/d0/store/journal", ReserveBytes: -1, MemTableBytes: 1 << 20})
	j, err := journal.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	if free, _ := j.Space(); free <= 0 || free >= 1<<30 || drive.JournalBytes() == 0 {
		t.Errorf("the journal takes %d bytes of 1 GiB, and sees %d free", drive.JournalBytes(), free)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	drive.Fail()
	if _, err := journal.Open(o); !errors.Is(err, syscall.EIO) {
		t.Errorf("opening on a failed drive: got %v, want EIO", err)
	}
}
