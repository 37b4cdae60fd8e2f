package pointintime_test

import (
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
)

// logsByName returns the logs of a journal, and an error if any is damaged.
func logsByName(j *journal.Journal) (map[string]*journal.Log, error) {
	list, err := datadir.NamedLogs(j)
	logs := map[string]*journal.Log{}
	for _, n := range list {
		if n.Err != nil {
			return nil, n.Err
		}
		logs[n.Name] = n.Log
	}
	return logs, err
}
