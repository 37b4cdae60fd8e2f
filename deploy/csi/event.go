package main

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// postWarning adds a warning to the events of an object, which `kubectl describe` shows.
func postWarning(ctx context.Context, api *kubeapi.Client, about reference, reason, message string) error {
	event := object{
		"metadata":       object{"generateName": "blockrepl-"},
		"involvedObject": object{"kind": about.Kind, "namespace": about.Namespace, "name": about.Name, "uid": about.UID},
		"type":           "Warning",
		"reason":         reason,
		"message":        message,
		"source":         object{"component": driverName},
		"firstTimestamp": time.Now().UTC().Format(time.RFC3339),
	}
	// Kubernetes keeps the events of an object without a namespace, such as a Node, in the namespace default.
	return api.Do(ctx, http.MethodPost, "/api/v1/namespaces/"+cmp.Or(about.Namespace, "default")+"/events", event, new(struct{}))
}
