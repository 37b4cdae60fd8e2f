package clusterops

// ClusterIdentity is the response to GET /v1/identity. It tells a program whether it still sees what it saw earlier.
type ClusterIdentity struct {
	Cluster string `json:"cluster"` // the cluster's name, which other clusters may have too
	// Fingerprints has a random text for each server's data directory. Two answers that share one are from the same cluster.
	Fingerprints []string `json:"fingerprints"`
	Projects     []string `json:"projects,omitempty"` // the projects to which the sender is limited, if any
}
