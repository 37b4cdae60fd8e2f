package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the command backup follow. Does: checks that every server can read the archive, and stores the follow
// policy in the directory. Goes to: arrange.go, for the first standbys.

var (
	// policyRoute runs the follow command on the acting server, because the server that received it may be a door
	// (proxy) without the archive's files or key.
	policyRoute = relay.Route[client.FollowRequest, client.FollowReport]{Path: "/peer/standby/follow", Long: true}
	// probeRoute checks that a server can list the archive and, if the request names a volume, read that volume's
	// entry.
	probeRoute = relay.Route[probeRequest, relay.None]{Path: "/peer/standby/probe"}
)

type probeRequest struct {
	Policy backupmeta.Follow `json:"order"`
	Volume record.VolumeID   `json:"volume,omitzero"`
}

// Follow starts, changes or stops the following of an archive.
func (s *Service) Follow(ctx context.Context, q client.FollowRequest) (r client.FollowReport, err error) {
	if err := cmp.Or(checkPatterns(q.Patterns), checkFollow(&q)); err != nil {
		return r, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return policyRoute.Call(ctx, s.server.Relay, cmp.Or(s.server.Directory().View().Acting().ID, s.server.ID()), q)
}

func checkFollow(q *client.FollowRequest) error {
	switch {
	case q.Stop && (len(q.Patterns) > 0 || q.Copies != 0 || q.Key != "" || q.Disconnect || q.VolumesOnly):
		return errors.New("--stop takes nothing but the archive's URL")
	case !q.Stop && q.URL == "":
		return errors.New("the archive's URL is missing")
	case q.Copies < 0 || q.Copies > option.CopiesMax:
		return fmt.Errorf("copies %d: want 1 to %d", q.Copies, option.CopiesMax)
	}
	return nil
}

func checkPatterns(patterns []string) error {
	for _, p := range patterns {
		if _, err := path.Match(p, ""); err != nil || p == "" {
			return fmt.Errorf("pattern %.80q is malformed; want a name, in which * and ? stand for any characters", p)
		}
	}
	return nil
}

func (s *Service) setPolicy(ctx context.Context, q client.FollowRequest) (r client.FollowReport, err error) {
	r.Archives = []string{}
	r.Volumes = []client.FollowedVolume{}
	if q.Stop {
		r.Archives, err = s.stop(ctx, &q)
		if err == nil && len(r.Archives) == 0 {
			err = fmt.Errorf("%w: this cluster follows no such archive", server.ErrNotFound)
		}
		return r, err
	}
	policy := backupmeta.Follow{URL: q.URL, KeyFile: q.Key, Patterns: q.Patterns, Copies: q.Copies, WithSettings: !q.VolumesOnly}
	p, err := s.open(&policy)
	if err != nil {
		return r, err
	}
	policy.ID, r.Archives = p.id(), []string{p.store.String()}
	c, err := p.readCatalog(ctx)
	if err != nil {
		return r, fault.Because(client.CauseArchive, fmt.Errorf("%w: %s cannot be followed: %v", replica.ErrRefused, p.store, err))
	}
	if err := s.probeAll(ctx, &policy, c.Catalog); err != nil {
		return r, err
	}
	if err := clock.Take(ctx, s.discovery.lock); err != nil {
		return r, err
	}
	defer func() { <-s.discovery.lock }()
	if err := s.store(ctx, &policy, &q); err != nil {
		return r, err
	}
	if !q.DryRun {
		s.discovery.catalogs.keep(policy.ID, c)
	}
	first := &pass{Service: s, policy: &policy, catalog: c, command: &q, dryRun: q.DryRun, creates: true, yields: true}
	first.refresh(ctx)
	if r.Warnings, err = s.leaveOldAddresses(ctx, first); err != nil {
		return r, fmt.Errorf("%w: %s is followed, but so is its old address: %w; repeat the command", replica.ErrIncomplete, p.store, err)
	}
	var found backupmeta.Findings
	// The settings go first, because a quota may have grown. They are read again when the cluster's volumes have become
	// standbys, because only those may change their project.
	early := s.adoptSettings(ctx, &policy, c, q.DryRun)
	r.Volumes, found = first.run(ctx)
	adopted := s.adoptSettings(ctx, &policy, c, q.DryRun)
	adopted.Taken = slices.Compact(slices.Sorted(slices.Values(append(early.Taken, adopted.Taken...))))
	r.Settings = adopted.Report()
	for _, w := range found.Unmet {
		if i := slices.IndexFunc(r.Volumes, func(v client.FollowedVolume) bool { return v.SourceUUID == w.Source.String() }); i >= 0 && !w.Standby.IsZero() {
			r.Volumes[i].Misnamed = w.Why
		}
	}
	r.Warnings = append(r.Warnings, s.warnings(ctx, &policy, c.Catalog, &r)...)
	return r, nil
}

// leaveOldAddresses handles an archive that has moved: it stops each older policy whose standbys all move to the new
// policy. The background job then finishes the moves that the command cannot. It returns a warning about each older
// policy that is affected.
func (s *Service) leaveOldAddresses(ctx context.Context, p *pass) (lines []string, _ error) {
	moves := map[record.VolumeID]bool{}
	for _, x := range p.pairings {
		if x.retarget {
			moves[x.volume.ID] = true
		}
	}
	for _, old := range backupmeta.Follows(p.here.metadata) {
		var moved, staying []string
		shares := false // the new archive has the source of one of the old policy's standbys
		for _, l := range p.here.locals {
			switch {
			case !l.follows(&old):
				continue
			case moves[l.ID]:
				moved = append(moved, l.Name)
			case !l.Standby.Source.Removed && !slices.Contains(old.Findings.Spare, l.ID):
				staying = append(staying, l.Name)
			}
			shares = shares || p.catalog.Entry(l.Standby.Source.Volume) != nil
		}
		address, _, _ := strings.Cut(old.URL, "?")
		switch {
		case old.ID == p.policy.ID || old.Stopped || !shares:
		case len(staying) > 0:
			lines = append(lines, fmt.Sprintf("%s still follow the earlier address of %s; to move all standbys: %v, and then repeat this command",
				units.Some(staying, 5), address, finding.Run("backup follow", "--stop")))
		case len(moved) > 0:
			if err := s.stopPolicies(ctx, []string{old.ID}, p.command); err != nil {
				return lines, err
			}
			lines = append(lines, fmt.Sprintf("this address replaces the earlier one of %s, for %s", address, units.Some(moved, 5)))
		}
	}
	return lines, nil
}

// followCommand returns the command line with which the operator would set this policy again.
func followCommand(policy *backupmeta.Follow, flags ...string) client.Advice {
	words := append([]string{policy.URL}, policy.Patterns...)
	if policy.KeyFile != "" {
		words = append(words, "--key", policy.KeyFile)
	}
	if policy.Copies > 0 {
		words = append(words, "--copies", strconv.Itoa(policy.Copies))
	}
	if !policy.WithSettings {
		words = append(words, "--volumes-only")
	}
	return finding.Run("backup follow", append(words, flags...)...)
}

// followOwnArchiveCommand returns the command line that makes this cluster follow its own archive, where it has found the
// successors of its superseded volumes.
func (s *Service) followOwnArchiveCommand() client.Advice {
	own, _, err := s.server.OpenArchive(client.ArchivePlace{})
	if err != nil { // the archive was removed from the configuration since
		return finding.Run("backup follow", "URL")
	}
	return followCommand(&backupmeta.Follow{URL: own.String(), WithSettings: true})
}

// probeAll has every server read the archive, since any may become the master of a standby.
func (s *Service) probeAll(ctx context.Context, policy *backupmeta.Follow, c *inventory.Catalog) error {
	q := probeRequest{Policy: *policy}
	if len(c.Entries) > 0 {
		q.Volume = c.Entries[0].Volume
	}
	if err := probeRoute.All(ctx, s.server.Relay, s.workers(), q).Err(); err != nil {
		return fault.Because(client.CauseArchive, fmt.Errorf("%w: every server must be able to read the archive and its key: %v", replica.ErrRefused, err))
	}
	return nil
}

func (s *Service) probe(ctx context.Context, q probeRequest) (relay.None, error) {
	p, err := s.open(&q.Policy)
	if err == nil {
		_, err = inventory.CatalogDigest(ctx, p.store)
	}
	if err == nil && !q.Volume.IsZero() {
		_, err = inventory.ReadEntry(ctx, p.of(q.Volume))
	}
	return relay.None{}, err
}

// store stores a follow policy on a majority of the servers, and sets its version. The earlier findings are kept.
func (s *Service) store(ctx context.Context, policy *backupmeta.Follow, q *client.FollowRequest) (err error) {
	if err := policy.Entry().Check(); err != nil {
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	policy.Version, err = s.changePolicies(ctx, []string{policy.ID}, q, func(was backupmeta.Follow) backupmeta.Follow {
		*policy, _ = policy.WithFindings(was.Findings)
		return *policy
	})
	return err
}

// stopPolicies stops policies. It stores even one that is stopped already, because an earlier command may have reached
// only a minority.
func (s *Service) stopPolicies(ctx context.Context, ids []string, q *client.FollowRequest) error {
	_, err := s.changePolicies(ctx, ids, q, func(policy backupmeta.Follow) backupmeta.Follow {
		policy.Stopped = true
		policy, _ = policy.WithFindings(policy.Findings) // the entry must still fit
		return policy
	})
	return err
}

// changePolicies replaces the newest policies with these ids by those that derive makes of them, all in one step. It
// returns their new version.
func (s *Service) changePolicies(ctx context.Context, ids []string, q *client.FollowRequest, derive func(was backupmeta.Follow) backupmeta.Follow) (version uint64, err error) {
	d := s.server.Directory()
	var keys []directory.Key
	for _, id := range ids {
		keys = append(keys, backupmeta.FollowKey(id))
	}
	if err := cmp.Or(d.Refresh(ctx, keys), d.CheckMajority()); err != nil && !q.NoMajority {
		return 0, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	if q.DryRun {
		return 0, nil
	}
	defer d.Lock(ctx, "change the follow policies")()
	register := dirsync.Register[backupmeta.Follow]{Directory: d, Force: q.NoMajority}
	return register.ChangeAll(ctx, func(t *directory.Metadata) (next []backupmeta.Follow, _ error) {
		for _, id := range ids {
			was, _ := backupmeta.FollowIn(t, id)
			next = append(next, derive(was))
		}
		return next, nil
	})
}

// stop stops following the archive that q names, or all archives if it names none. It returns their URLs.
func (s *Service) stop(ctx context.Context, q *client.FollowRequest) (stopped []string, err error) {
	if err := s.server.Directory().CatchUp(ctx, q.NoMajority); err != nil { // this server may have missed a policy
		return nil, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	id := ""
	if p, err := s.open(&backupmeta.Follow{URL: q.URL}); err == nil {
		id = p.id()
	}
	var ids []string
	for _, policy := range backupmeta.Follows(s.server.Directory().Metadata()) {
		if q.URL != "" && policy.URL != q.URL && policy.ID != id {
			continue
		}
		name, _, _ := strings.Cut(policy.URL, "?")
		stopped = append(stopped, name)
		ids = append(ids, policy.ID)
	}
	if len(ids) == 0 {
		return nil, nil
	}
	if err := s.stopPolicies(ctx, ids, q); err != nil {
		return nil, err
	}
	return stopped, nil
}

// warnings lists where the follow command may fall short of the operator's expectation: a damaged archive, a pattern
// without a match, or a volume that stays superseded.
func (s *Service) warnings(ctx context.Context, policy *backupmeta.Follow, c *inventory.Catalog, r *client.FollowReport) (list []string) {
	if c.Damage != nil {
		list = append(list, fmt.Sprintf("a part of the archive cannot be read: %v", c.FirstDamage))
	}
	for _, pattern := range policy.Patterns {
		if !slices.ContainsFunc(r.Volumes, func(v client.FollowedVolume) bool {
			return matches([]string{pattern}, v.Source) || matches([]string{pattern}, v.Volume)
		}) {
			list = append(list, fmt.Sprintf("no volume of another cluster matches %s yet", pattern))
		}
	}
	if len(r.Volumes) == 0 && len(policy.Patterns) == 0 {
		list = append(list, "the archive has no volume of another cluster yet")
	}
	for _, l := range s.pollVolumes(ctx) {
		listed := slices.ContainsFunc(r.Volumes, func(v client.FollowedVolume) bool { return v.Volume == l.Name })
		if l.Standby != nil && l.Standby.Phase == writers.Superseded && !listed && matches(policy.Patterns, l.Name) {
			list = append(list, fmt.Sprintf("%s stays superseded, because its successor is not in this archive; follow the archive that cluster %s writes to, or repeat this in a minute",
				l.Name, l.Standby.Successor.Cluster))
		}
	}
	return list
}
