package PVE::Storage::Custom::BlockreplPlugin;

# A storage plugin for Proxmox VE; see docs/platforms/proxmox.md.
#
# Each disk is a volume, and QEMU opens it on the unix socket of its own node's server. The plugin keeps no state: it
# runs the blockrepl command. Proxmox' daemons run in taint mode, so every name passes a pattern before it is used.
#
#   Proxmox                     blockrepl
#   STORAGE:vm-100-disk-0       volume STORAGE.vm-100-disk-0, client pve-100 on every node
#   snapshot NAME               snapshot pve-NAME
#   clone under way             volume STORAGE.vm-101-disk-0.partial, snapshot clone-vm-101-disk-0 of the template

use strict;
use warnings;

use JSON::PP ();
use List::Util qw(first max min sum0);
use PVE::Storage::Plugin;
use PVE::Tools ();

use parent -norequire, 'PVE::Storage::Plugin';

our $PROGRAM = '/usr/bin/blockrepl';

# Proxmox waits 10 seconds for the storage's lock, so a clone is copied only briefly under it, and then outside it.
our $LOCKED_COPY_TIME = '2s';
our $UNLOCKED_COPY_TIME = '30s';

use constant {
    API_NEWEST => 15,
    DEFAULT_SOCKET => '/run/blockrepl/nbd.sock',
    RECONNECT_SECONDS => 86400, # after that, a guest without a server gets I/O errors
    LOCK_WAIT_SECONDS => 180, # enough for a queue of clones, or for the lock of a dead node to expire
    NAME_MAX => 64,
    SIZE_MIN => 1 << 20,
    PARTIAL => '.partial',
    EXIT_NO_ANSWER => 6,
};

# Older versions of Proxmox have no other way for a plugin to say that all nodes see the same disks.
push @PVE::Storage::Plugin::SHARED_STORAGE, 'blockrepl';

# Configuration

# Proxmox rejects a plugin that is newer than itself, and warns about an older one.
sub api {
    my $host = PVE::Storage->can('APIVER');
    return $host ? min($host->(), API_NEWEST) : API_NEWEST;
}

sub type { return 'blockrepl' }

sub plugindata {
    return {
        content => [{ images => 1 }, { images => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => {},
    };
}

my $OPTION = '[a-z_]+=[\w.,:/@+-]+';

# In 0.3.0 these options had a property each, which keeps working: its name => [the option, its pattern].
my %RELEASED = (
    copies => [copies => '[1-7]'],
    tags => [tags => '\w[\w.,-]*'],
    apart => [apart => '\w[\w.-]*'],
    follow => [follow => '(?:master|copy|off)'],
    iops => [iops => '(?:\d+|off)'],
    bandwidth => [bandwidth => '(?:\d[\w.]*|off)'],
    history => [history => '\d\w*'],
    bookmarks => [snapshots => '[a-z]+:\d+(?:,[a-z]+:\d+)*'],
);

# All plugins share one namespace of properties, hence the prefix.
my %PROPERTIES = (
    'blockrepl-prefix' => ['[A-Za-z0-9][\w.-]*', 'Start of the volume names (default: the storage ID).'],
    'blockrepl-socket' => ['/[\w./-]+', 'NBD socket of the local server (default: ' . DEFAULT_SOCKET . ').'],
    'blockrepl-admin' => ['[\w\[][\w.:/\[\]-]*', 'Admin address of the local server (default: from its configuration).'],
    'blockrepl-options' => ["$OPTION(?: +$OPTION)*", "Options of each new disk, such as 'copies=2 iops=2k snapshots=daily:7'."],
    map { ("blockrepl-$_" => [$RELEASED{$_}[1], "The same as $RELEASED{$_}[0]= in blockrepl-options."]) } keys %RELEASED,
);

sub properties {
    return {
        map { $_ => { type => 'string', pattern => $PROPERTIES{$_}[0], description => $PROPERTIES{$_}[1] } }
            keys %PROPERTIES
    };
}

sub options {
    return {
        (map { $_ => { optional => 1 } } keys %PROPERTIES, qw(nodes disable content format shared bwlimit)),
        'blockrepl-prefix' => { optional => 1, fixed => 1 },
    };
}

sub checked {
    my ($what, $text, $pattern) = @_;
    return $1 if defined($text) && $text =~ /\A($pattern)\z/a;
    die "blockrepl: invalid $what '" . ($text // '') . "'\n";
}

sub setting {
    my ($scfg, $name) = @_;
    my $key = "blockrepl-$name";
    return defined($scfg->{$key}) ? checked($key, $scfg->{$key}, $PROPERTIES{$key}[0]) : undef;
}

# Returns the options of a new disk by name. The program knows them, and refuses any other name.
sub disk_options {
    my ($scfg) = @_;
    my $named = setting($scfg, 'options') // '';
    $named =~ s/(?<!\S)tag=/tags=/g; # the plugin reads these two itself
    $named =~ s/(?<!\S)bookmarks=/snapshots=/g;
    return ((map { $RELEASED{$_}[0] => scalar(setting($scfg, $_)) } keys %RELEASED), $named =~ /([a-z_]+)=(\S+)/g);
}

sub flags {
    my (%options) = @_;
    return map { "--$_=$options{$_}" } grep { defined($options{$_}) } sort keys %options;
}

sub socket_path { return setting($_[0], 'socket') // DEFAULT_SOCKET }

# Names

my $DISK = qr/(vm|base)-(\d+)-[\w-]+/a;

sub parse_volname {
    my ($class, $volname) = @_;
    my ($name, $kind, $vmid) = $volname =~ /\A($DISK)\z/
        or die "blockrepl: '$volname' is not the name of a disk; use one such as vm-100-disk-0\n";
    return ('images', $name, $vmid, undef, undef, $kind eq 'base' ? 1 : undef, 'raw');
}

sub owner { return (__PACKAGE__->parse_volname($_[0]))[2] }

sub prefix {
    my ($scfg, $storeid) = @_;
    return (setting($scfg, 'prefix') // checked('storage ID', $storeid, $PROPERTIES{'blockrepl-prefix'}[0])) . '.';
}

sub volume {
    my ($scfg, $storeid, $volname) = @_;
    my $volume = prefix($scfg, $storeid) . (__PACKAGE__->parse_volname($volname))[1];
    die "blockrepl: volume name '$volume' has more than ${\NAME_MAX} characters; use a shorter name\n"
        if length($volume) > NAME_MAX;
    return $volume;
}

sub snapshot_name { return 'pve-' . checked('snapshot name', $_[0], '[\w-]+') }

# Both sides of a live migration use the same client name, so the target may open the disk for writing.
sub export_name {
    my ($scfg, $storeid, $volname, $snap) = @_;
    my $name = volume($scfg, $storeid, $volname) . '?client=pve-' . owner($volname);
    return $snap ? "$name&at=" . snapshot_name($snap) : $name;
}

# The blockrepl command

# Returns the exit status, the decoded report and the error message.
sub attempt {
    my ($scfg, @args) = @_;
    # For the audit trail. Outside a task or a request of Proxmox there is no user.
    my $user = eval { PVE::RPCEnvironment::get()->get_user() };
    local $ENV{BLOCKREPL_ON_BEHALF_OF} = $user ? "proxmox $user" : 'proxmox';
    my $admin = setting($scfg, 'admin');
    my ($out, @errors) = ('');
    my $status = PVE::Tools::run_command(
        [$PROGRAM, @args, '--json', $admin ? ('--admin', $admin) : ()],
        outfunc => sub { $out .= "$_[0]\n" },
        errfunc => sub { push @errors, $_[0] if $_[0] !~ /^\{"error":/ }, # that line repeats the message
        noerr => 1,
    );
    return (0, JSON::PP::decode_json($out)) if !$status;
    return ($status, undef, (join('; ', @errors) || "blockrepl: $PROGRAM ended with status $status") . "\n");
}

sub run {
    my ($status, $report, $error) = attempt(@_);
    die $error if $status;
    return $report;
}

# Returns the storage's disks by name, each with its size, its UUIDs and whether it is an unfinished clone.
sub disks {
    my ($scfg, $storeid, $pattern) = @_;
    my $prefix = prefix($scfg, $storeid);
    my %disks;
    for my $v (@{ run($scfg, qw(volume list --name), $prefix . ($pattern // '') . '*')->{volumes} // [] }) {
        my ($name, undef, undef, $partial) = $v->{name} =~ /\A\Q$prefix\E($DISK)(\Q${\PARTIAL}\E)?\z/ or next;
        next if $partial && $disks{$name};
        my @uuids = $disks{$name} && !$disks{$name}{partial} ? @{ $disks{$name}{uuids} } : ();
        push @uuids, checked('UUID', $v->{uuid}, '[0-9a-f-]+') if $v->{uuid};
        $disks{$name} = { size => 0 + checked('size', $v->{size_bytes}, '\d+'), uuids => \@uuids, partial => $partial };
    }
    return \%disks;
}

sub disk {
    my ($scfg, $storeid, $volname) = @_;
    my $name = (__PACKAGE__->parse_volname($volname))[1];
    return disks($scfg, $storeid, $name)->{$name}
        // die "blockrepl: no running server has volume " . volume(@_) . "; see: blockrepl status\n";
}

# The list also has the snapshots whose content is lost, or on servers that are down. The command fails on a server
# that is cut off.
sub find_snapshot {
    my ($scfg, $volume, $snapshot) = @_;
    my $list = run($scfg, qw(snapshot list), $volume);
    return first { $_->{name} eq $snapshot } @{ $list->{bookmarks} // [] };
}

sub has_snapshot { return defined(find_snapshot(@_)) }

sub has_snapshot_by_hand {
    my ($scfg, $volume) = @_;
    my $list = run($scfg, qw(snapshot list), $volume);
    return defined(first { !$_->{automatic} && !$_->{schedule} } @{ $list->{bookmarks} // [] });
}

sub remove_snapshot {
    my ($scfg, $volume, $snapshot) = @_;
    my ($status, undef, $error) = attempt($scfg, qw(snapshot remove --as-platform), "$volume\@$snapshot");
    die $error if $status && has_snapshot($scfg, $volume, $snapshot);
    return;
}

# Storage

# Copies that an operation under the storage's lock leaves for afterwards: one without which it has failed, and one
# that it can do without.
our ($required_copy, $optional_copy);

sub cluster_lock_storage {
    my ($class, $storeid, $shared, $timeout, @work) = @_;
    local ($required_copy, $optional_copy);
    my $locked = sub { $class->SUPER::cluster_lock_storage($storeid, $shared, $timeout // LOCK_WAIT_SECONDS, @work) };
    my $result;
    if (!eval { $result = $locked->(); 1 }) {
        die $@ if !$required_copy;
        $required_copy->();
        $result = $locked->();
    }
    $optional_copy->() if $optional_copy;
    return $result;
}

sub activate_storage {
    my ($class, $storeid, $scfg) = @_;
    my $socket = socket_path($scfg);
    die "blockrepl: no server listens on $socket; see: systemctl status blockrepl\n" if !-S $socket;
    return 1;
}

# Returns a name like those of the storage's disks, in order to ask about their project.
sub sample_volume { return volume(@_, 'vm-0-disk-0') }

# Refuses a prefix that is outside the node's project, because the prefix cannot be changed later. Any other failure
# is ignored, so that a storage can be added while the servers are down.
sub on_add_hook {
    my ($class, $storeid, $scfg) = @_;
    my ($status, undef, $error) = attempt($scfg, qw(volume create --dry-run --timeout 5s), sample_volume($scfg, $storeid), SIZE_MIN);
    die explain_name($scfg, $storeid, $error) if $status && is_outside_project($error);
    return undef;
}

sub is_outside_project { return scalar($_[0] =~ /lacks the right "create" for the name/) }

# Adds to the refusal of a disk's name how the storage chooses its names.
sub explain_name {
    my ($scfg, $storeid, $error) = @_;
    return $error if !is_outside_project($error);
    return $error . "blockrepl: the names of this storage's disks begin with '" . prefix($scfg, $storeid) . "'; add a storage whose"
        . " ID or --blockrepl-prefix matches the project, or ask an admin of the cluster to add the pattern '"
        . prefix($scfg, $storeid) . "*'\n";
}

# Disks are thin, but count as used with their full size. The free space is at most what the project's quota leaves.
sub status {
    my ($class, $storeid, $scfg) = @_;
    my %options = disk_options($scfg);
    my @flags = flags(%options{qw(copies tags apart)}, for => sample_volume($scfg, $storeid));
    my $free = run($scfg, qw(disk list --timeout 5s), @flags)->{offer}{available_bytes};
    my $used = sum0(map { $_->{size} } values %{ disks($scfg, $storeid) });
    return ($used + $free, $free, $used, 1);
}

# Disks

sub path {
    my ($class, $scfg, $volname, $storeid, $snap) = @_;
    my $path = 'nbd:unix:' . socket_path($scfg) . ':exportname=' . export_name($scfg, $storeid, $volname, $snap);
    return wantarray ? ($path, owner($volname), 'images') : $path;
}

# Runs `volume admit` for the client name of a disk's VM, and returns what attempt returns.
sub admit {
    my ($scfg, $storeid, $volname, @flags) = @_;
    return attempt($scfg, qw(volume admit), volume($scfg, $storeid, $volname), 'pve-' . owner($volname), @flags);
}

# Returns false if the volume has no master.
sub is_barred {
    my (undef, $report) = admit(@_, qw(--dry-run --timeout 5s));
    return ($report // {})->{was_barred};
}

# QEMU reconnects for a day. With the UUID it never reaches another volume that has taken the name by then. The
# export option "reconnects" is left out, because with it the server would not tell the VM's processes apart.
sub qemu_blockdev_options {
    my ($class, $scfg, $storeid, $volname, $machine_version, $options) = @_;
    my @uuids = @{ disk($scfg, $storeid, $volname)->{uuids} };
    die "blockrepl: two volumes have the name " . volume($scfg, $storeid, $volname) . "; see: blockrepl status\n"
        if @uuids > 1;
    my $snap = $options->{'snapshot-name'};
    my $export = join('&id=', export_name($scfg, $storeid, $volname, $snap), @uuids);
    return {
        driver => 'nbd',
        server => { type => 'unix', path => socket_path($scfg) },
        export => $export,
        'reconnect-delay' => RECONNECT_SECONDS,
    };
}

sub map_volume {
    my ($class, $storeid, $scfg, $volname) = @_;
    die "blockrepl: $storeid:$volname is not a file or a device; move the TPM state to another storage\n";
}

sub list_images {
    my ($class, $storeid, $scfg, $vmid, $vollist) = @_;
    my $disks = disks($scfg, $storeid);
    my @images = map { { volid => "$storeid:$_", vmid => owner($_), size => $disks->{$_}{size}, format => 'raw' } }
        sort keys %$disks;
    if ($vollist) {
        my %wanted = map { $_ => 1 } @$vollist;
        return [grep { $wanted{ $_->{volid} } } @images];
    }
    return [grep { !defined($vmid) || $_->{vmid} eq $vmid } @images];
}

sub volume_size_info {
    my ($class, $scfg, $storeid, $volname) = @_;
    my $size = disk($scfg, $storeid, $volname)->{size};
    return wantarray ? ($size, 'raw', $size, undef) : $size;
}

sub volume_size {
    my ($bytes) = @_;
    return max(SIZE_MIN, 512 * int((checked('size', $bytes, '\d+') + 511) / 512));
}

# The cluster's directory lacks the disks that only servers of 0.2.0 have. If those are down, a new disk could take the name.
sub check_none_hidden {
    my ($scfg) = @_;
    my %options = disk_options($scfg);
    my @silent = map { $_->{server} } grep { !$_->{answers} && !$_->{door} && !$_->{listed} }
        @{ run($scfg, qw(server list))->{servers} };
    die "blockrepl: the new disk's name may be in use on servers that do not answer; start or retire these: @silent\n"
        if @silent >= ($options{copies} // 3);
    return;
}

# Saved RAM and the fleecing disks of Proxmox' backups come and go. They are left out of the archive, because the
# backups of a removed volume never expire.
sub is_scratch { return scalar($_[0] =~ /\Avm-\d+-(?:state|fleece)-/) }

sub alloc_image {
    my ($class, $storeid, $scfg, $vmid, $format, $name, $kib) = @_;
    die "blockrepl: format '$format' is not supported; use raw\n" if $format ne 'raw';
    check_none_hidden($scfg) if !defined($name);
    $name //= $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    die "blockrepl: the name '$name' must start with vm-$vmid-\n" if $name !~ /\Avm-\Q$vmid\E-/;
    my @flags = flags(disk_options($scfg), is_scratch($name) ? (backup => 'no') : ());
    my ($status, undef, $error) =
        attempt($scfg, qw(volume create), volume($scfg, $storeid, $name), volume_size(int($kib * 1024)), @flags);
    die explain_name($scfg, $storeid, $error) if $status;
    return $name;
}

sub free_image {
    my ($class, $storeid, $scfg, $volname, $is_base) = @_;
    my $volume = volume($scfg, $storeid, $volname);
    my $disk = disk($scfg, $storeid, $volname);
    if ($disk->{partial}) {
        my $template = template_of($scfg, $storeid, $volname);
        run($scfg, qw(volume remove --yes --as-platform), $volume . PARTIAL);
        remove_snapshot($scfg, $template, clone_snapshot($volname)) if $template;
        return undef;
    }
    check_no_clones($scfg, $storeid, $volname);
    my $has_only_scratch = is_scratch($volname) && eval { !has_snapshot_by_hand($scfg, $volume) };
    run($scfg, qw(volume remove --yes --as-platform), $volume);
    purge($scfg, $volume, $disk) if $has_only_scratch;
    return undef;
}

# Frees the space of scratch data at once, instead of keeping it restorable for seven days.
sub purge {
    my ($scfg, $volume, $disk) = @_;
    for my $uuid (@{ $disk->{uuids} }) {
        my ($status, undef, $error) = attempt($scfg, qw(volume remove --yes --accept-loss), "$volume~" . substr($uuid, 0, 8));
        warn $error if $status;
    }
    return;
}

sub activate_volume {
    my ($class, $storeid, $scfg, $volname, $snap) = @_;
    finish_clone($scfg, $storeid, $volname);
    check_snapshot($scfg, $storeid, $volname, $snap) if $snap;
    if (!$snap && is_barred($scfg, $storeid, $volname)) {
        my ($failed, undef, $error) = admit($scfg, $storeid, $volname);
        die $error if $failed;
    }
    return 1;
}

sub rename_disk {
    my ($scfg, $storeid, $from, $to) = @_;
    if (!eval { finish_clone($scfg, $storeid, $from, $LOCKED_COPY_TIME); 1 }) {
        $required_copy = sub { finish_clone($scfg, $storeid, $from) };
        die $@;
    }
    check_no_clones($scfg, $storeid, $from);
    run($scfg, qw(volume rename), volume($scfg, $storeid, $from), volume($scfg, $storeid, $to));
    return $to;
}

sub rename_volume {
    my ($class, $scfg, $storeid, $volname, $vmid, $to) = @_;
    $to //= $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    return "$storeid:" . rename_disk($scfg, $storeid, $volname, $to);
}

# Proxmox follows up with block_resize for a running VM. QEMU learns an export's size only when it connects, so
# the resize closes its connection, and a read makes it reconnect.
sub volume_resize {
    my ($class, $scfg, $storeid, $volname, $bytes, $running, $snap) = @_;
    die "blockrepl: a snapshot cannot be resized\n" if $snap;
    finish_clone($scfg, $storeid, $volname);
    my $node = $running ? reconnecting_node($scfg, $storeid, $volname) : undef;
    run($scfg, qw(volume resize), volume($scfg, $storeid, $volname), volume_size($bytes), $node ? '--reconnect' : ());
    monitor($volname, 'human-monitor-command', 'command-line' => qq(qemu-io $node "read -q 0 512"), timeout => 60)
        if $node;
    return undef;
}

sub monitor {
    my ($volname, @command) = @_;
    require PVE::QemuServer::Monitor;
    return PVE::QemuServer::Monitor::mon_cmd(owner($volname), @command);
}

# Returns the name of the block node through which the running VM has the disk open. Only the export names of
# qemu_blockdev_options go on after the client's name.
sub reconnecting_node {
    my ($scfg, $storeid, $volname) = @_;
    my $export = export_name($scfg, $storeid, $volname) . '&';
    my $node = first { $_->{drv} eq 'nbd' && index($_->{file}, $export) >= 0 }
        @{ monitor($volname, 'query-named-block-nodes') };
    die "blockrepl: a running VM needs Proxmox VE 9 and machine version 10 to see its disk grow;"
        . " shut it down, then resize the disk\n"
        if !$node;
    return checked('block node', $node->{'node-name'}, '[\w.-]+');
}

my %FEATURES = (
    snapshot => { current => 1, snap => 1 },
    template => { current => 1 },
    clone => { base => 1 },
    copy => { current => 1, base => 1, snap => 1 },
    sparseinit => { current => 1, base => 1 },
    rename => { current => 1 },
);

sub volume_has_feature {
    my ($class, $scfg, $feature, $storeid, $volname, $snap) = @_;
    my $kind = $snap ? 'snap' : ($class->parse_volname($volname))[5] ? 'base' : 'current';
    return ($FEATURES{$feature} // {})->{$kind};
}

# Templates and clones

sub create_base {
    my ($class, $storeid, $scfg, $volname) = @_;
    my $base = $volname =~ s/\Avm-/base-/r;
    die "blockrepl: $storeid:$volname is a template's disk already\n" if $base eq $volname;
    return rename_disk($scfg, $storeid, $volname, $base);
}

sub clone_snapshot { return 'clone-' . (__PACKAGE__->parse_volname($_[0]))[1] }

# A clone is an independent copy. If it takes long, its first use finishes it.
sub clone_image {
    my ($class, $scfg, $storeid, $volname, $vmid, $snap) = @_;
    die "blockrepl: only a template has linked clones; make a full clone\n"
        if !$class->volume_has_feature($scfg, 'clone', $storeid, $volname, $snap);
    my $name = checked('disk name', $class->find_free_diskname($storeid, $scfg, $vmid, 'raw'), $DISK);
    my ($template, $snapshot) = (volume($scfg, $storeid, $volname), clone_snapshot($name));
    while (my $stale = template_of($scfg, $storeid, $name)) { # left by a crash; it would name the wrong source
        run($scfg, qw(snapshot remove), "$stale\@$snapshot");
    }
    run($scfg, qw(snapshot create), "$template\@$snapshot");
    my ($status, $error) = copy_clone($scfg, $storeid, $template, $name, $LOCKED_COPY_TIME);
    # The disk must exist before the lock is released, or the next one could take its name.
    if ($status == EXIT_NO_ANSWER && !disks($scfg, $storeid, $name)->{$name}) {
        ($status, $error) = copy_clone($scfg, $storeid, $template, $name, $UNLOCKED_COPY_TIME);
    }
    return $name if !$status;
    if (disks($scfg, $storeid, $name)->{$name}) {
        if ($status == EXIT_NO_ANSWER) {
            $optional_copy = sub {
                eval { finish_clone($scfg, $storeid, $name, $UNLOCKED_COPY_TIME); 1 }
                    or print "$storeid:$name is partly copied; its first use copies the rest\n";
                # A copy may end just after its command has timed out.
                eval {
                    settle_clone($scfg, $storeid, $template, $name)
                        if !disk($scfg, $storeid, $name)->{partial} && has_snapshot($scfg, $template, $snapshot);
                    1;
                } or warn $@;
            };
            return $name;
        }
        eval { $class->free_image($storeid, $scfg, $name); 1 } or warn $@;
    }
    remove_snapshot($scfg, $template, $snapshot);
    die $error;
}

# Starts or resumes the copy. Returns the exit status and the error message.
sub copy_clone {
    my ($scfg, $storeid, $template, $name, $time) = @_;
    my @args = ("$template\@" . clone_snapshot($name), volume($scfg, $storeid, $name), $time ? ('--timeout', $time) : ());
    my ($status, undef, $error) = attempt($scfg, qw(volume clone), @args);
    settle_clone($scfg, $storeid, $template, $name) if !$status;
    return ($status, $error);
}

# A clone has the options of its template. This gives a finished one the storage's schedule and limits, and
# removes the snapshot from which it was copied.
sub settle_clone {
    my ($scfg, $storeid, $template, $name) = @_;
    my %options = disk_options($scfg);
    my @settings = map { $options{$_} ? "$_=$options{$_}" : () } qw(snapshots iops bandwidth);
    my ($failed, undef, $why) = @settings ? attempt($scfg, qw(volume set), volume($scfg, $storeid, $name), @settings) : ();
    warn $why if $failed;
    remove_snapshot($scfg, $template, clone_snapshot($name));
    return;
}

# Returns the volume from which an unfinished clone is copied, or undef.
sub template_of {
    my ($scfg, $storeid, $name) = @_;
    return first { has_snapshot($scfg, $_, clone_snapshot($name)) }
        map { volume($scfg, $storeid, $_) } sort keys %{ disks($scfg, $storeid, 'base-') };
}

# Returns once the disk exists and is whole.
sub finish_clone {
    my ($scfg, $storeid, $name, $time) = @_;
    return if !disk($scfg, $storeid, $name)->{partial};
    my $template = template_of($scfg, $storeid, $name)
        // die "blockrepl: $storeid:$name is an unfinished clone, and its source is gone; remove it and clone again\n";
    print "copying the rest of $storeid:$name\n";
    my ($status, $error) = copy_clone($scfg, $storeid, $template, $name, $time);
    die $error if $status;
    return;
}

sub check_no_clones {
    my ($scfg, $storeid, $volname) = @_;
    return if $volname !~ /\Abase-/;
    my ($template, $disks) = (volume(@_), disks($scfg, $storeid, 'vm-'));
    my @clones = grep { $disks->{$_}{partial} && has_snapshot($scfg, $template, clone_snapshot($_)) } sort keys %$disks;
    die "blockrepl: $storeid:$volname is still being copied to @clones; start or remove those VMs first\n" if @clones;
    return;
}

# Snapshots

sub volume_qemu_snapshot_method { return 'storage' }

# Proxmox asks for a VM's disks one by one, in one process. The first call takes them all at one instant, and notes
# the others here: snapshot => volume => its storage's configuration.
my %taken;

sub volume_snapshot {
    my ($class, $scfg, $storeid, $volname, $snap) = @_;
    my $snapshot = snapshot_name($snap);
    return undef if delete $taken{$snapshot}{ volume($scfg, $storeid, $volname) };
    my @pending = pending_disks($storeid, $volname, $snap);
    my @disks = ($volname, grep { $_ ne $volname } @pending);
    my @volumes = map { volume($scfg, $storeid, $_) } @disks;
    my @take = (qw(snapshot create), map { "$_\@$snapshot" } @volumes);
    my ($failed) = attempt($scfg, @take); # the VM is paused, so the usual case goes first
    if ($failed) {
        finish_clone($scfg, $storeid, $_) for @disks;
        # The name is new to this VM, so such a snapshot is left from a failed attempt.
        remove_snapshot($scfg, $_, $snapshot) for @pending ? @volumes : ();
        run($scfg, @take);
    }
    $taken{$snapshot}{$_} = $scfg for @volumes[1 .. $#volumes];
    return undef;
}

# Returns this storage's disks in the snapshot that Proxmox is preparing, if $volname is one of them.
sub pending_disks {
    my ($storeid, $volname, $snap) = @_;
    my $conf = eval { PVE::QemuConfig->load_config(owner($volname)) } or return; # the VM may be on another node
    my $pending = $conf->{snapshots}{$snap};
    return if !$pending || ($pending->{snapstate} // '') ne 'prepare';
    my %disks;
    PVE::QemuConfig->foreach_volume($pending, sub {
        my (undef, $drive) = @_;
        $disks{$1} = 1 if ($drive->{media} // '') ne 'cdrom' && $drive->{file} =~ /\A\Q$storeid\E:($DISK)\z/;
    });
    return $disks{$volname} ? sort keys %disks : ();
}

sub volume_snapshot_delete {
    my ($class, $scfg, $storeid, $volname, $snap) = @_;
    my $snapshot = snapshot_name($snap);
    remove_snapshot($scfg, volume($scfg, $storeid, $volname), $snapshot);
    # After a failure, Proxmox cleans up only the disks that it had reached.
    my $unreached = delete $taken{$snapshot} // {};
    remove_snapshot($unreached->{$_}, $_, $snapshot) for sort keys %$unreached;
    return undef;
}

sub check_snapshot {
    my ($scfg, $storeid, $volname, $snap) = @_;
    my $volume = volume($scfg, $storeid, $volname);
    my $found = find_snapshot($scfg, $volume, snapshot_name($snap)) // {};
    die "blockrepl: snapshot '$snap' of $storeid:$volname is lost; see: blockrepl status $volume\n" if $found->{lost};
    die "blockrepl: no running server has snapshot '$snap' of $storeid:$volname; see: blockrepl events $volume\n"
        if !@{ $found->{servers} // [] };
    return;
}

# Any snapshot will do: a rollback keeps the later ones.
sub volume_rollback_is_possible {
    my ($class, $scfg, $storeid, $volname, $snap) = @_;
    check_snapshot($scfg, $storeid, $volname, $snap);
    return 1;
}

sub volume_snapshot_rollback {
    my ($class, $scfg, $storeid, $volname, $snap) = @_;
    my $volume = volume($scfg, $storeid, $volname);
    my $report = run($scfg, qw(snapshot rollback --yes), "$volume\@" . snapshot_name($snap));
    die "blockrepl: the rollback of $volume is stalled; see: blockrepl status $volume\n" if !$report->{done};
    # Proxmox cannot show the undo snapshot, which would keep old contents for good.
    remove_snapshot($scfg, $volume, checked('snapshot', $report->{undo}, '\w[\w-]*')) if $report->{undo};
    return undef;
}

1;
