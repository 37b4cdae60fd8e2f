package reclaim

// Image is the image of a former copy.
type Image struct {
	Own    int64 // bytes that only it uses
	Shared int64 // bytes that another file uses too
	Delete func() bool
}

// FormerOffers returns the offers for the former copies on one disk. It leaves out those whose deletion would free
// next to none of their blocks.
//
// Blocks that they may share only with each other, as a template and its clone do, count by half. Otherwise neither
// would gain anything, and both would stay while snapshots go.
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
