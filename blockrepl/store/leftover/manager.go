package leftover

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a periodic job of the server. Does: asks MayGo whether each unused image may be deleted, and offers the
// image's bytes to the copies that have lost blocks. Goes to: package scrub on those copies; the deletion of old
// images; the status.

const (
	// OfferMax bounds the data of an Offer, in bytes.
	OfferMax = 256 << 10
	// blockBytes is the unit in which an image is read again after an error.
	blockBytes = 4096
	// imagesMax bounds the images that one call of Round examines. The images that have waited longest come first.
	imagesMax = 8
	// idleTimeouts is the least time between two examinations of a former copy or found image that nobody needs.
	// offerTimeouts is the least time between two offers of the same blocks. Both are multiples of the peer timeout.
	idleTimeouts  = 5
	offerTimeouts = 150
	// quietFor is how long an OldImage may be kept before the status names it, even if no volume is known to need it.
	quietFor = 24 * time.Hour
	// foundKept is how long a found image (one that another data directory has left) is kept, in case a new copy can
	// use it or its volume is undeleted.
	foundKept = 7 * 24 * time.Hour
)

// Image is an image that its server no longer uses.
type Image struct {
	Kind   Kind
	Handle string // identifies the image on this server
	Volume record.VolumeID
	Disk   string
	// Title names the image in a sentence for the operator. Delete is the command that the operator types to delete it.
	Title  string
	Delete client.Advice
	// Rejoin is the command that makes a former copy a member again.
	Rejoin client.Advice
	// Away is set while the image's disk cannot be used. Absent is set if the image seems to be gone. Due is set once
	// the image has been kept for as long as its kind normally is.
	Away, Absent, Due bool
	// Spare is set if a FoundImage may be deleted before it is Due, because no copy will use it or its disk needs the
	// space.
	Spare bool
	// OperatorOnly is set if only the operator may delete a FoundImage.
	OperatorOnly bool
	// Open is set if the volume still runs here although this server is no copy any more, or a new copy has adopted the
	// image. Such an image is never deleted; its blocks are only offered.
	Open bool
	// Redone asks Host.Read for the bytes with the journal's records since the last checkpoint applied.
	Redone bool
}

// Offer carries bytes of an unused Image to a copy that has lost the blocks at Offset. An Offer without Data only asks
// the copy for its first damaged blocks.
type Offer struct {
	Volume record.VolumeID `json:"volume"`
	Offset int64           `json:"offset"`
	Data   []byte          `json:"data,omitempty"`
}

// Wanted is the answer to an Offer: the next damaged blocks after the offered ones. Length is 0 if there are none.
type Wanted struct {
	Offset int64 `json:"offset"`
	Length int64 `json:"length"`
}

// Host is the server of a Manager.
type Host interface {
	Images() []Image
	// Case asks the servers of the image's volume for their status, and returns the facts that MayGo needs.
	Case(context.Context, *Image) Case
	// Read returns n bytes of an image, without verifying checksums.
	Read(im *Image, off, n int64) ([]byte, error)
	Offer(ctx context.Context, server string, o *Offer) (Wanted, error)
	// Discard deletes an OldImage or a FoundImage.
	Discard(*Image)
}

// Manager looks after the unused images of one server. It is safe for concurrent use, and has no goroutine.
type Manager struct {
	host    Host
	timeout time.Duration
	log     *slog.Logger

	mu           sync.Mutex             // never held while blocking
	examinations map[string]examination // by handle
}

// examination is the result of the last check of whether an unused image may be deleted.
type examination struct {
	Image
	since, at time.Time // of the first examination, and of the last
	objection *Objection
	// offered describes the lost blocks for which the image's bytes were last offered, at the time offeredAt.
	offered   string
	offeredAt time.Time
}

// NewManager returns a Manager.
func NewManager(host Host, peerTimeout time.Duration, log *slog.Logger) *Manager {
	return &Manager{host: host, timeout: peerTimeout, log: log}
}

// Round examines the unused images whose turn has come. It deletes the old and found images that may go, and offers the
// bytes of the others to the copies that have lost blocks. Calls must not overlap.
func (k *Manager) Round(ctx context.Context) {
	for _, l := range k.due(k.host.Images()) {
		c := k.host.Case(ctx, &l.Image)
		if ctx.Err() != nil {
			return
		}
		l.at, l.objection = time.Now(), MayGo(c)
		k.storeExamination(&l)
		damaged, damage := damageOf(c.Reports)
		switch {
		case l.objection == nil && (l.Kind == OldImage || l.Kind == FoundImage && !l.Open && !l.OperatorOnly && !c.Unconfirmed && (l.Due || l.Spare)):
			k.host.Discard(&l.Image)
		case l.Away || l.Absent || damage == "":
			l.offered = ""
		case damage != l.offered || time.Since(l.offeredAt) > offerTimeouts*k.timeout:
			k.offerAll(ctx, &l.Image, damaged)
			l.offered = damage
			l.offeredAt = time.Now()
		}
		k.storeExamination(&l)
	}
}

// MayOverwrite reports whether a resync may start from a found image, and so overwrite it. The image may hold blocks
// that the volume has lost, so MayOverwrite first offers them to the damaged copies, and refuses if some blocks stay
// lost. If the image was ahead of another copy, MayOverwrite also refuses while the volume has no master, because the
// operator may yet promote that copy. It always refuses if a snapshot would be lost, or if the case is Unconfirmed.
func (k *Manager) MayOverwrite(ctx context.Context, im *Image, ahead bool) bool {
	c := k.host.Case(ctx, im)
	if c.SoleSnapshots || c.Unconfirmed {
		return false
	}
	if ahead && c.Master() == nil {
		return false
	}
	damaged, _ := damageOf(c.Reports)
	if len(damaged) > 0 {
		k.offerAll(ctx, im, damaged)
		damaged, _ = damageOf(k.host.Case(ctx, im).Reports)
	}
	return len(damaged) == 0
}

// due returns the images to examine in this round, at most imagesMax. It also forgets the images that no longer exist.
func (k *Manager) due(images []Image) (list []examination) {
	k.mu.Lock()
	defer k.mu.Unlock()
	known := k.examinations
	k.examinations = make(map[string]examination, len(images))
	for _, im := range images {
		l := known[im.Handle]
		if l.since.IsZero() {
			l.since = time.Now()
		}
		l.Image = im
		l.Due = l.Due || im.Kind == OldImage && time.Since(l.since) > quietFor || im.Kind == FoundImage && time.Since(l.since) > foundKept
		k.examinations[im.Handle] = l
		if im.Kind == OldImage || l.objection != nil && l.objection.Needed || time.Since(l.at) >= idleTimeouts*k.timeout {
			list = append(list, l)
		}
	}
	slices.SortStableFunc(list, func(a, b examination) int { return a.at.Compare(b.at) })
	return list[:min(len(list), imagesMax)]
}

func (k *Manager) storeExamination(l *examination) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.examinations[l.Handle] = *l
}

// damageOf returns the servers that have lost blocks, and a text that changes when those blocks do.
func damageOf(reports []Report) (servers []string, damage string) {
	for _, r := range reports {
		if r.Scrub != nil && r.Scrub.LostBytes > 0 {
			servers = append(servers, r.Server)
			damage += fmt.Sprint(r.Server, r.Scrub.LostBytes, r.Scrub.Lost)
		}
	}
	return servers, damage
}

func (k *Manager) offerAll(ctx context.Context, im *Image, servers []string) {
	for _, server := range servers {
		err := k.offer(ctx, im, server)
		if err == nil && im.Kind == FormerCopy { // the block may be only in the former copy's journal, after a crash
			redone := *im
			redone.Redone = true
			err = k.offer(ctx, &redone, server)
		}
		if err != nil && ctx.Err() == nil {
			k.log.Warn("an unused image could not supply lost blocks; the server tries again", "image", im.Handle, "peer", server, "err", err)
		}
	}
}

// offer sends a server the unused image's version of each block that the server has lost.
func (k *Manager) offer(ctx context.Context, im *Image, server string) error {
	o := Offer{Volume: im.Volume}
	for {
		w, err := k.host.Offer(ctx, server, &o)
		if err != nil || w.Length <= 0 {
			return err
		}
		if w.Offset < o.Offset+int64(len(o.Data)) || w.Offset > record.MaxSize {
			return fmt.Errorf("the server under repair wants the bytes at %d out of order", w.Offset)
		}
		o.Data = k.read(im, w.Offset, min(w.Length, OfferMax))
		o.Offset = w.Offset
	}
}

// read returns n bytes of an image, with zeroes for the blocks that cannot be read, because one bad sector must not
// hide its neighbours.
func (k *Manager) read(im *Image, off, n int64) []byte {
	p, err := k.host.Read(im, off, n)
	if err == nil {
		return p
	}
	p = make([]byte, n)
	for at := int64(0); at < n && n > blockBytes; at += blockBytes {
		if block, err := k.host.Read(im, off+at, min(blockBytes, n-at)); err == nil {
			copy(p[at:], block)
		}
	}
	return p
}

// Retained is an unused image that must not be deleted yet, together with the reason.
type Retained struct {
	Image
	Objection
}

// Retained returns the images that had to stay when they were last examined, in a stable order. It does not block.
func (k *Manager) Retained() (list []Retained) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, handle := range slices.Sorted(maps.Keys(k.examinations)) {
		if l := k.examinations[handle]; l.objection != nil && !l.Absent && !l.Open {
			list = append(list, Retained{l.Image, *l.objection})
		}
	}
	return list
}

// RetainedOn returns an unused image on the disk that must not be deleted yet, or false if there is none. It examines
// each image again unless its last examination allowed the deletion, because a drain has just changed the volumes.
func (k *Manager) RetainedOn(ctx context.Context, disk string) (Retained, bool) {
	images := slices.DeleteFunc(k.host.Images(), func(im Image) bool { return im.Disk != disk || im.Absent || im.Open })
	k.mu.Lock()
	images = slices.DeleteFunc(images, func(im Image) bool {
		return k.examinations[im.Handle].objection == nil && !k.examinations[im.Handle].at.IsZero()
	})
	k.mu.Unlock()
	for _, im := range images {
		if objection := MayGo(k.host.Case(ctx, &im)); objection != nil {
			return Retained{im, *objection}, true
		}
	}
	return Retained{}, false
}

// namesMax bounds the images that Troubles names.
const namesMax = 3

// Troubles tells the operator about the kept images that their volumes need, or that are overdue for deletion: why they
// are kept, and what to do next. Both results are empty if there is no such image.
func (k *Manager) Troubles() (why string, next client.Advice) {
	retained := slices.DeleteFunc(k.Retained(), func(h Retained) bool { return !h.Needed && (!h.Due || h.Kind == FoundImage) })
	if len(retained) == 0 {
		return "", finding.None
	}
	var parts []string
	for _, h := range retained[:min(len(retained), namesMax)] {
		parts = append(parts, fmt.Sprintf("%s is kept, since %s", h.Title, h.Why))
	}
	if more := len(retained) - namesMax; more > 0 {
		parts = append(parts, fmt.Sprintf("%d more images are kept", more))
	}
	// A command against which the text warns is no step.
	switch h := retained[0]; {
	case h.Away:
		next = finding.Advise("bring disk %s back, so that the other copies can fetch data from its image", h.Disk)
	case h.Snapshots && h.Rejoin.Text != "":
		next = finding.Advise("make the server a member again, so that the other servers can fetch its snapshots: %v (`%s` would destroy them)", h.Rejoin, h.Delete.Text)
	case h.Objection == *errRemoved:
		next = finding.Advise("wait until the removed volume expires; if its servers have lost their data, import this last image, or destroy it: %v",
			finding.Asserting("you want to destroy the last image", h.Delete))
	case h.Objection == *errSoleSnapshots:
		next = finding.Advise("wait until this server's copy is in sync and has taken the snapshots; it needs space for a second image, so free some if `blockrepl disk list` shows too little; "+
			"if the snapshots still do not arrive, recover the image under another name; %v", finding.If("you can do without them", h.Delete))
	case h.Kind == FoundImage:
		next = finding.Manual("make the volume healthy")
	default:
		next = finding.Advise("make the volume healthy, and the server deletes the image by itself (`%s` would destroy the data that only this image has)", h.Delete.Text)
	}
	return strings.Join(parts, "; "), next
}
