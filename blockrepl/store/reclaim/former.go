package reclaim

// Image is the image of a former copy.
type Image struct {
	Own    int64 // bytes that only it uses
	Shared int64 // bytes that another file uses too
	Delete func() bool
}

// FormerOffers returns an offer to delete each former copy on one disk. It leaves out the copies whose deletion would
// free almost none of their blocks.
//
// Blocks that the former copies may share only with each other, as a template and its clone do, count half for each
// copy. Otherwise deleting either copy would seem to free nothing, and both would stay while snapshots are deleted.
func FormerOffers(images []Image) (list []Offer) {
	var shared int64
	for _, im := range images {
		shared += im.Shared
	}
	for _, im := range images {
		bytes := im.Own + min(im.Shared, shared-im.Shared)/2
		if bytes >= im.Shared/16 {
			list = append(list, Offer{Class: Former, Bytes: bytes, Give: im.Delete})
		}
	}
	return list
}
