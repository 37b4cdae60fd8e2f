package wording

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// CordonText describes the cordon for people, or returns "" for an open server.
func CordonText(c client.Cordon) string {
	maintenance := "in maintenance until " + client.FormatTime(c.MaintenanceUntil)
	switch {
	case c.Cordoned && c.InMaintenance():
		return "cordoned, and " + maintenance
	case c.Cordoned:
		return "cordoned"
	case c.InMaintenance():
		return maintenance
	}
	return ""
}
