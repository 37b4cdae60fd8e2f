package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

var (
	acceptConsequences = operation.Parameter{Name: "accept_consequences", Type: operation.Flag, Summary: "Proceed although the change affects existing backups."}
	missingOK          = operation.Parameter{Name: "missing_ok", Type: operation.Flag, Summary: "Proceed although the cluster has no setting. A PATCH then creates it."}
	ifVersion          = operation.Parameter{Name: "version", Type: operation.Number, Summary: "Refuse unless the setting still has this version."}
)

// settingRoutes returns the changes of the archive setting.
func (s *service) settingRoutes() []operation.Route {
	change := func(method, summary string, h operation.Handler, more ...operation.Parameter) operation.Route {
		return operation.Route{
			Name:    "archive setting",
			Pattern: method + " " + client.ArchiveSettingPath, Action: access.ManageArchive, Changes: true,
			Summary: summary,
			Query:   append(more, operation.DryRun, operation.NoMajority, operation.AcceptLoss, acceptConsequences),
			Handler: h,
		}
	}
	return []operation.Route{
		change("PUT", "Create or replace the cluster's archive setting, after the servers have tried it.", operation.Here("backup archive set", s.putSetting)),
		change("PATCH", "Change keys of the cluster's archive setting, after the servers have tried them.", operation.Here("backup archive set", s.patchSetting), missingOK),
		change("DELETE", "Remove the cluster's archive setting, which stops the backups.", operation.Here("backup archive clear", s.deleteSetting), missingOK, ifVersion),
	}
}

// presentSetting returns the setting, unless this server may have missed a change.
func (s *service) presentSetting(ctx context.Context) (client.ArchiveSetting, error) {
	was := s.host.Server.ArchiveSetting().Show(ctx)
	if was.Incomplete != "" && !operation.InputOf(ctx).Has(operation.NoMajority) {
		return was, operation.Unavailable(errors.New(was.Incomplete))
	}
	return was, nil
}

func (s *service) putSetting(ctx context.Context, q client.ArchiveSpec) (r client.ArchiveSettingReport, err error) {
	if q.Values["url"] == "" {
		return r, fmt.Errorf("%w: values lacks the key url, such as s3://bucket/prefix", server.ErrBadRequest)
	}
	was, err := s.presentSetting(ctx)
	if err != nil {
		return r, err
	}
	q.Values = replacing(was.Values, q.Values)
	return s.writeSetting(ctx, was, q)
}

// replacing returns the changes that turn the present values into the wanted ones.
func replacing(present, wanted map[string]string) map[string]string {
	changes := map[string]string{}
	for key := range present {
		changes[key] = ""
	}
	maps.Copy(changes, wanted)
	return changes
}

func (s *service) patchSetting(ctx context.Context, q client.ArchiveSpec) (client.ArchiveSettingReport, error) {
	was, err := s.existingSetting(ctx)
	if err != nil {
		return client.ArchiveSettingReport{}, err
	}
	return s.writeSetting(ctx, was, q)
}

func (s *service) deleteSetting(ctx context.Context, _ operation.None) (r client.SetArchiveReport, err error) {
	q := client.SetArchiveRequest{Clear: true}
	if in := operation.InputOf(ctx); in.Has(ifVersion) {
		version, err := strconv.ParseUint(in.Query.Get(ifVersion.Name), 10, 64)
		if err != nil {
			return r, fmt.Errorf("%w: version: %w", server.ErrBadRequest, err)
		}
		q.IfVersion = &version
	}
	if _, err := s.existingSetting(ctx); err != nil {
		return r, err
	}
	return s.changeSetting(ctx, q)
}

// existingSetting is like presentSetting, but fails if there is none. With missingOK it does not look.
func (s *service) existingSetting(ctx context.Context) (was client.ArchiveSetting, err error) {
	if operation.InputOf(ctx).Has(missingOK) {
		return was, nil
	}
	was, err = s.presentSetting(ctx)
	switch {
	case err != nil || len(was.Values) > 0:
		return was, err
	case was.Incomplete != "":
		return was, operation.Unavailable(errors.New(was.Incomplete))
	}
	return was, fmt.Errorf("%w: the cluster has no archive setting", server.ErrNotFound)
}

// writeSetting applies q to the setting was, which may be zero, and returns what the setting then is, or would be.
func (s *service) writeSetting(ctx context.Context, was client.ArchiveSetting, q client.ArchiveSpec) (r client.ArchiveSettingReport, err error) {
	if len(was.Values) > 0 { // a GET shows the defaults too, which must not become explicit values
		q.Version = cmp.Or(q.Version, &was.Version)
		maps.DeleteFunc(q.Values, func(key, value string) bool { return value != "" && value == was.Values[key] })
	}
	r.Change, err = s.changeSetting(ctx, client.SetArchiveRequest{Values: q.Values, IfVersion: q.Version})
	r.ArchiveSetting = was
	r.Version, r.Values = r.Change.PreviousVersion, r.Change.Values
	if r.Change.Done {
		r.ArchiveSetting = s.host.Server.ArchiveSetting().Show(ctx)
	}
	return r, err
}

// changeSetting makes a change, unless it has consequences that the sender has not accepted.
func (s *service) changeSetting(ctx context.Context, q client.SetArchiveRequest) (client.SetArchiveReport, error) {
	in := operation.InputOf(ctx)
	q.NoMajority, q.AcceptLoss = in.Has(operation.NoMajority), in.Has(operation.AcceptLoss)
	if !in.Has(acceptConsequences) {
		q.DryRun = true
		plan, err := s.host.Server.ArchiveSetting().Change(ctx, q)
		if err == nil && len(plan.Consequences) > 0 {
			err = fault.Because(client.CauseNeedsOverride, fmt.Errorf("%w: this change affects existing backups, so it needs accept_consequences: %s",
				replica.ErrRefused, strings.Join(plan.Consequences, "; ")))
		}
		if err != nil || in.DryRun {
			return plan, err
		}
		q.IfVersion = &plan.PreviousVersion
	}
	q.DryRun = in.DryRun
	r, err := s.host.Server.ArchiveSetting().Change(ctx, q)
	if err == nil && r.Archive != "" {
		in.AuditArguments["archive"] = r.Archive // unlike the request's URL, this address has no secrets
	}
	return r, err
}
