package record

import "testing"

func TestRetiredWriteIsPoisonedAfterItsLastHold(t *testing.T) {
	PoisonRetired()
	write, err := NewStored(0, ReuseMin, CodecNone, make([]byte, ReuseMin))
	if err != nil {
		t.Fatal(err)
	}
	write.Hold()
	write.Retire()
	if err := write.CheckPayload(); err != nil {
		t.Fatalf("while it is held: %v", err)
	}
	write.Release()
	if write.CheckPayload() == nil {
		t.Error("the freed record still has its payload")
	}

	mark := NewState(KindMark, make([]byte, ReuseMin))
	mark.Retire()
	if err := mark.CheckPayload(); err != nil {
		t.Errorf("a large mark was freed: %v", err)
	}
}
