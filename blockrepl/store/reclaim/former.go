package reclaim

// Image is the image of a former copy or a removed volume.
type Image struct {
	Own    int64 // bytes that only it uses
	Shared int64 // bytes that another file uses too
	Delete func() bool
}

// ImageOffers returns an offer to delete each of the images on one disk. It leaves out those whose deletion would free
// almost none of their blocks.
//
// Blocks that the images may share only with each other, as a template and its clone do, count half for each
// image. Otherwise deleting either image would seem to free nothing, and both would stay while writes wait.
func ImageOffers(class Class, images []Image) (list []Offer) {
	var shared int64
	for _, im := range images {
		shared += im.Shared
	}
	for _, im := range images {
		bytes := im.Own + min(im.Shared, shared-im.Shared)/2
		if bytes >= im.Shared/16 {
			list = append(list, Offer{Class: class, Bytes: bytes, Give: im.Delete})
		}
	}
	return list
}
