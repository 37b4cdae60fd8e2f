package status

import "time"

const (
	// othersWait bounds how long the list of volumes waits for other servers.
	othersWait = 2 * time.Second
	// reportWait bounds how long a report waits for the local volumes; a slower volume is reported as failed.
	// pollWait bounds the wait for the peers' reports; a slower peer is reported as not answering.
	reportWait = time.Second
	pollWait   = 1500 * time.Millisecond
	// pollsMax bounds the polls of the whole cluster that run at once. Further polls wait.
	pollsMax = 4
	// scrapeWait bounds the poll for the metrics, with its wait for other polls. After it, a scrape omits the cluster's
	// figures.
	scrapeWait = 3 * pollWait
)
