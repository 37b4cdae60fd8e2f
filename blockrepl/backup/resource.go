package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// resourceRoutes returns the changes of the archive setting as a resource.
func resourceRoutes() []operation.Route {
	change := func(method, summary string, h operation.Handler) operation.Route {
		return operation.Route{
			Name:    "archive setting",
			Pattern: method + " " + client.ArchiveSettingPath, Action: access.ManageArchive, Changes: true, Adapter: true, Secret: h.Request != nil,
			Summary: summary,
			Query: []operation.Parameter{operation.DryRun,
				{Name: "no_majority", Type: operation.Flag, Summary: "Proceed without a majority of the servers."},
				{Name: "accept_consequences", Type: operation.Flag, Summary: "Proceed although the change affects existing backups."}},
			Handler: h,
		}
	}
	return []operation.Route{
		change("PUT", "Create or replace the cluster's archive setting, after the servers have tried it.", operation.Resource(putSetting)),
		change("PATCH", "Change keys of the cluster's archive setting, after the servers have tried them.", operation.Resource(patchSetting)),
		change("DELETE", "Remove the cluster's archive setting, which stops the backups.", operation.Resource(deleteSetting)),
	}
}

var errNoSetting = fmt.Errorf("%w: the cluster has no archive setting", server.ErrNotFound)

func putSetting(ctx context.Context, in *operation.Input, q client.ArchiveSpec) (was client.ArchiveSetting, err error) {
	if q.Values["url"] == "" {
		return was, fmt.Errorf("%w: values lacks the key url, such as s3://bucket/prefix", server.ErrBadRequest)
	}
	was = in.Host.Server.ArchiveSetting().Show(ctx)
	if was.Incomplete != "" && !in.Flag("no_majority") {
		return was, operation.Unavailable(errors.New(was.Incomplete))
	}
	q.Values = replacing(was.Values, q.Values)
	return writeSetting(ctx, in, was, q)
}

// replacing returns the changes that turn the present values into the wanted ones. It resets no key that has its
// default already, because an older server may not know that key.
func replacing(present, wanted map[string]string) map[string]string {
	defaults := new(uploader.DefaultSettings()).Values()
	changes := map[string]string{}
	for key, value := range present {
		if value != defaults[key] {
			changes[key] = ""
		}
	}
	maps.Copy(changes, wanted)
	return changes
}

func patchSetting(ctx context.Context, in *operation.Input, q client.ArchiveSpec) (client.ArchiveSetting, error) {
	was, err := existingSetting(ctx, in)
	if err != nil {
		return was, err
	}
	return writeSetting(ctx, in, was, q)
}

func deleteSetting(ctx context.Context, in *operation.Input, _ operation.None) (client.SetArchiveReport, error) {
	was, err := existingSetting(ctx, in)
	if err != nil {
		return client.SetArchiveReport{}, err
	}
	return changeSetting(ctx, in, client.SetArchiveRequest{Clear: true, IfVersion: &was.Version})
}

func existingSetting(ctx context.Context, in *operation.Input) (client.ArchiveSetting, error) {
	was := in.Host.Server.ArchiveSetting().Show(ctx)
	switch {
	case was.Incomplete != "" && (len(was.Values) == 0 || !in.Flag("no_majority")):
		return was, operation.Unavailable(errors.New(was.Incomplete))
	case len(was.Values) == 0:
		return was, errNoSetting
	}
	return was, nil
}

// writeSetting applies q to the setting was, and returns what the setting then is, or would be.
func writeSetting(ctx context.Context, in *operation.Input, was client.ArchiveSetting, q client.ArchiveSpec) (client.ArchiveSetting, error) {
	version := cmp.Or(q.Version, &was.Version)
	if *version == was.Version { // GET shows the defaults too, and an older server may not know their keys
		maps.DeleteFunc(q.Values, func(key, value string) bool { return value != "" && value == was.Values[key] })
	}
	r, err := changeSetting(ctx, in, client.SetArchiveRequest{Values: q.Values, IfVersion: version})
	if err != nil || !r.Done {
		was.Values = r.Values
		return was, err
	}
	return in.Host.Server.ArchiveSetting().Show(ctx), nil
}

var settingOp = operation.RefTo[client.SetArchiveRequest, client.SetArchiveReport]("archive setting")

// changeSetting calls the operation, unless the change has consequences that the sender has not accepted.
func changeSetting(ctx context.Context, in *operation.Input, q client.SetArchiveRequest) (client.SetArchiveReport, error) {
	q.NoMajority = in.Flag("no_majority")
	if !in.Flag("accept_consequences") {
		q.DryRun = true
		plan, err := operation.Call(ctx, in.Host, settingOp, in.At(), q)
		if err == nil && len(plan.Consequences) > 0 {
			err = fault.Because(client.CauseNeedsOverride, fmt.Errorf("%w: this change affects existing backups, so it needs accept_consequences: %s",
				replica.ErrRefused, strings.Join(plan.Consequences, "; ")))
		}
		if err != nil || in.Flag("dry_run") {
			return plan, err
		}
	}
	q.DryRun = in.Flag("dry_run")
	return operation.Call(ctx, in.Host, settingOp, in.At(), q)
}
