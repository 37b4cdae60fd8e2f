package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: share_grant.go, and a background loop. Does: gives each share a Service without a selector, and an empty
// EndpointSlice. Goes to: the share's gateway, which fills that slice (share_endpoint.go).
//
// Both objects are named after the share's serial, so a share that is created again never meets those of an earlier one.
// The Service has the share's own port, because Linux takes two mounts with one address and port for one server, and
// Kubernetes reuses addresses.

const (
	servicePrefix  = "share-"
	managedByLabel = "app.kubernetes.io/managed-by"
	portName       = "nfs"
)

func serviceName(serial string) string { return servicePrefix + serial }

func slicesPath(namespace string) string {
	return "/apis/discovery.k8s.io/v1/namespaces/" + namespace + "/endpointslices"
}

// services manages the Services of the shares, which have a namespace of their own.
type services struct {
	cluster
	api       *kubeapi.Client
	namespace string
}

// shareService, endpointSlice and volumeAttachment are the parts of those objects that the driver reads.
type (
	shareService struct {
		Metadata kubeapi.Metadata
		Spec     struct{ ClusterIP string }
	}
	endpointSlice struct {
		Metadata    kubeapi.Metadata
		AddressType string
		Endpoints   []struct{ Addresses []string }
	}
	volumeAttachment struct {
		Status struct{ AttachmentMetadata map[string]string }
	}
)

func (s *services) path() string { return "/api/v1/namespaces/" + s.namespace + "/services" }

// ensure creates what a share lacks, and returns the address at which nodes mount it.
func (s *services) ensure(ctx context.Context, share *client.Share) (netip.AddrPort, error) {
	var service shareService
	path := s.path() + "/" + serviceName(share.Serial)
	err := s.api.Get(ctx, path, &service)
	if kubeapi.HasCode(err, http.StatusNotFound) {
		err = s.createService(ctx, share, &service)
	}
	if kubeapi.HasCode(err, http.StatusConflict) { // the other controller was faster
		err = s.api.Get(ctx, path, &service)
	}
	if err != nil {
		return netip.AddrPort{}, err
	}
	address, err := netip.ParseAddr(service.Spec.ClusterIP)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("the Service %s has no cluster IP: %w", service.Metadata.Name, err)
	}
	return netip.AddrPortFrom(address, uint16(share.Port)), s.createSlice(ctx, share, &service, address)
}

func (s *services) createService(ctx context.Context, share *client.Share, created *shareService) error {
	address, err := s.mountedAddress(ctx, share)
	if err != nil {
		return err
	}
	return s.api.Do(ctx, http.MethodPost, s.path(), map[string]any{
		"metadata": map[string]any{
			"name":        serviceName(share.Serial),
			"labels":      map[string]string{managedByLabel: driverName},
			"annotations": map[string]string{driverName + "/volume": share.Volume},
		},
		"spec": map[string]any{"clusterIP": address, "ports": []any{map[string]any{"name": portName, "port": share.Port}}},
	}, created)
}

// mountedAddress returns the address at which nodes have mounted a share, or "". A Service that somebody has deleted must
// get that address again, or those mounts hang.
func (s *services) mountedAddress(ctx context.Context, share *client.Share) (string, error) {
	attachments, err := kubeapi.List[volumeAttachment](ctx, s.api, "/apis/storage.k8s.io/v1/volumeattachments")
	for _, attachment := range attachments {
		g, malformed := parseShareGrant(share.VolumeID, attachment.Status.AttachmentMetadata)
		if malformed == nil && g.serial == share.Serial {
			return g.address.Addr().String(), nil
		}
	}
	return "", err
}

// createSlice leaves a slice that exists as it is. Kubernetes deletes the slice with its Service.
func (s *services) createSlice(ctx context.Context, share *client.Share, service *shareService, address netip.Addr) error {
	name := service.Metadata.Name
	err := s.api.Do(ctx, http.MethodPost, slicesPath(s.namespace), map[string]any{
		"metadata": map[string]any{
			"name":            name,
			"labels":          map[string]string{"kubernetes.io/service-name": name, "endpointslice.kubernetes.io/managed-by": driverName},
			"ownerReferences": []any{map[string]string{"apiVersion": "v1", "kind": "Service", "name": name, "uid": service.Metadata.UID}},
		},
		"addressType": addressType(address),
		"ports":       []any{map[string]any{"name": portName, "port": share.Port}},
		"endpoints":   []any{},
	}, new(struct{}))
	return kubeapi.Ignore(err, http.StatusConflict)
}

func addressType(address netip.Addr) string {
	if address.Is4() {
		return "IPv4"
	}
	return "IPv6"
}

func (s *services) remove(ctx context.Context, name string) error {
	err := s.api.Do(ctx, http.MethodDelete, s.path()+"/"+name, nil, new(struct{}))
	return kubeapi.Ignore(err, http.StatusNotFound)
}

// round deletes the Services whose shares are gone, and creates the objects again that somebody has deleted.
func (s *services) round(ctx context.Context) error {
	// List the Services before the shares. A share exists before its Service, so a share that is then missing was removed.
	all, err := kubeapi.List[shareService](ctx, s.api, s.path())
	if err != nil {
		return err
	}
	endpoints, err := kubeapi.List[endpointSlice](ctx, s.api, slicesPath(s.namespace))
	if err != nil {
		return err
	}
	list, err := s.admin.Shares(ctx)
	if err != nil {
		return err
	}
	if list.Incomplete != "" {
		return errors.New(list.Incomplete)
	}
	unused := map[string]bool{}
	for _, service := range all {
		if service.Metadata.Labels[managedByLabel] == driverName && strings.HasPrefix(service.Metadata.Name, servicePrefix) {
			unused[service.Metadata.Name] = true
		}
	}
	hasSlice := map[string]bool{}
	for _, slice := range endpoints {
		hasSlice[slice.Metadata.Name] = true
	}
	for _, share := range list.Shares {
		name := serviceName(share.Serial)
		complete := unused[name] && hasSlice[name]
		delete(unused, name)
		if sharespec.IsForNodes(&share.Share) && !complete {
			_, failed := s.ensure(ctx, &share.Share)
			err = cmp.Or(err, failed)
		}
	}
	for name := range unused {
		err = cmp.Or(err, s.remove(ctx, name))
	}
	return err
}
