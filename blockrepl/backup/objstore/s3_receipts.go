package objstore

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"
)

// Comes from: the upload, extension or deletion of a locked object at Ceph. Does: keeps the object's receipt. Goes to:
// the bucket, where archive/versions_receipts.go finds it.
//
// Ceph forgets when it received a version whose lock was extended. Every object of a living backup is extended, so none
// can vouch for another. A receipt can, because it is never extended: each upload and each extension of the object NAME
// stores a new, locked version of receipts/NAME. Ceph's time for that version proves that the content existed by then.
//
// A receipt holds only the object's tag, which is its MD5 in hexadecimal. So a listing shows which content a receipt is
// for. MD5 suffices, because a thief would have to match the sum of an object that exists already.

const (
	// ReceiptsDir holds the receipts, each under the name of its object.
	ReceiptsDir = "receipts"
	// sentHeader holds the server's time after it has stored the receipt, and before it uploads the object.
	sentHeader = "X-Amz-Meta-Sent"
)

// GetsReceipt reports whether an object needs a receipt at Ceph. A chunk does not, because its name is its checksum, and
// an index does not, because readers can do without it.
func GetsReceipt(name string) bool {
	dir := path.Base(path.Dir(name))
	return IsLockable(name) && dir != ChunksDir && dir != IndexDir
}

func isReceipt(name string) bool {
	object, ok := strings.CutPrefix(name, ReceiptsDir+"/")
	return ok && GetsReceipt(object)
}

// TagAtCeph returns the tag that Ceph gives an object with this content.
func TagAtCeph(content []byte) string {
	sum := md5.Sum(content)
	return hex.EncodeToString(sum[:])
}

func (s *bucket) writesReceipt(name string) bool {
	return s.product.ceph.Load() && s.retention.For > 0 && GetsReceipt(name)
}

// receiptOrder makes the receipts of log segments appear in the order of the segments. A segment counts from its receipt
// on, so any other order would show --as-of a gap.
//
// Rejected: storing the receipt while the segment's end is held. sentHeader would then precede the receipt, so a segment
// that is in flight at the time of --as-of would look like one whose receipt a thief has redated.
type receiptOrder struct {
	turn   Turn   // waits for the receipt of the segment before; nil if the store has that segment
	stored func() // lets the next receipt go; it may be called again
}

// receiptOrderKey is the context key of an upload's receiptOrder.
type receiptOrderKey struct{}

// WithReceiptOrder returns the context for the upload of a log segment whose receipt must wait for turn, which may be
// nil. The store calls stored, perhaps more than once, when it has the receipt.
func WithReceiptOrder(ctx context.Context, turn Turn, stored func()) context.Context {
	return context.WithValue(ctx, receiptOrderKey{}, receiptOrder{turn: turn, stored: stored})
}

// putReceipt stores a receipt for the content with this tag. A refusal is no error, because the backups must go on.
// ReceiptProblem reports it.
func (s *bucket) putReceipt(ctx context.Context, name, tag string) error {
	order, isOrdered := ctx.Value(receiptOrderKey{}).(receiptOrder)
	if order.turn != nil {
		if err := order.turn(ctx); err != nil {
			return err
		}
	}
	// The condition and the held end are meant for the object.
	ctx = context.WithValue(context.WithValue(ctx, bareTagKey{}, nil), turnKey{}, nil)
	switch err := s.Put(ctx, Join(ReceiptsDir, name), []byte(tag), false); {
	case err == nil:
		s.refusedReceipt.Store(nil)
		if isOrdered {
			order.stored()
		}
	case IsRefusal(err):
		s.refusedReceipt.Store(&err)
	default:
		return err
	}
	return nil
}

// ReceiptProblem says why the store has refused the last receipt that was sent through store, or returns "". It does not
// contact the store.
func ReceiptProblem(store Store) string {
	s, ok := WithoutRetries(store).(*bucket)
	if !ok {
		return ""
	}
	err := s.refusedReceipt.Load()
	if err == nil {
		return ""
	}
	return fmt.Sprintf("the store has refused a receipt, which --as-of needs at Ceph: %v; allow the servers to create and replace objects in receipts/", *err)
}

// renewReceipt stores a receipt for the present version of an object, because the lock of the last receipt will end.
func (s *bucket) renewReceipt(ctx context.Context, name string) error {
	if !s.writesReceipt(name) {
		return nil
	}
	info, err := s.stat(ctx, name, "")
	switch {
	case IsFinal(err): // the extension reports it
		return nil
	case err != nil:
		return err
	}
	return s.putReceipt(ctx, name, info.ETag)
}

// deleteReceipt deletes an object's receipt. It looks first, because deleting a missing object leaves a delete marker.
func (s *bucket) deleteReceipt(ctx context.Context, name string) error {
	if !s.product.ceph.Load() || !GetsReceipt(name) {
		return nil
	}
	_, err := s.stat(ctx, Join(ReceiptsDir, name), "")
	if err == nil {
		err = s.Delete(ctx, Join(ReceiptsDir, name))
	}
	if IsRefusal(err) || errors.Is(err, ErrMissing) {
		return nil
	}
	return err
}

// LosesTimes implements redating.
func (s *bucket) LosesTimes(ctx context.Context, dir string, listed []Version) (bool, error) {
	for _, v := range listed {
		if !s.mayBeUnrecognized() {
			break
		}
		if _, err := s.stat(ctx, Join(dir, v.Name), v.ID); !IsFinal(err) { // only the headers of an object show Ceph
			return s.product.ceph.Load(), err
		}
	}
	return s.product.ceph.Load(), nil
}

// SentAt implements redating.
func (s *bucket) SentAt(ctx context.Context, name string, v Version) (time.Time, error) {
	info, err := s.stat(ctx, name, v.ID)
	sent, _ := time.Parse(time.RFC3339Nano, info.Metadata.Get(sentHeader)) // zero without the header
	return sent, err
}
