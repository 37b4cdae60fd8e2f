package Proxmox;

# Stand-ins for the parts of Proxmox VE that the plugin uses. Debian does not package the real ones.

use strict;
use warnings;

$INC{$_} = __FILE__ for qw(PVE/Tools.pm PVE/Storage/Plugin.pm PVE/QemuServer/Monitor.pm);

package PVE::Tools;

use IPC::Open3 ();
use Symbol ();

our $INTERCEPT; # may return an exit status in place of the command's

sub run_command {
    my ($command, %how) = @_;
    my $status = $INTERCEPT ? $INTERCEPT->(@$command) : undef;
    return $status if defined($status);
    my $pid = IPC::Open3::open3(my $in, my $out, my $errors = Symbol::gensym(), @$command);
    close($in);
    $how{outfunc}->(s/\n\z//r) for <$out>;
    $how{errfunc}->(s/\n\z//r) for <$errors>;
    waitpid($pid, 0);
    return $? >> 8;
}

package PVE::Storage::Plugin;

our $LOCK_WAIT; # defined while the lock is held

sub cluster_lock_storage {
    my (undef, undef, undef, $timeout, $work, @arguments) = @_;
    local $LOCK_WAIT = $timeout || 10;
    return scalar $work->(@arguments);
}

sub find_free_diskname {
    my ($class, $storeid, $scfg, $vmid) = @_;
    my %used = map { $_->{volid} =~ /-disk-(\d+)\z/ ? ($1 => 1) : () } @{ $class->list_images($storeid, $scfg, $vmid) };
    my $n = 0;
    $n++ while $used{$n};
    return "vm-$vmid-disk-$n";
}

package PVE::QemuConfig;

our %CONFIGS; # by VM; a drive is a hash

sub load_config { return $CONFIGS{ $_[1] } // die "VM $_[1] does not exist\n" }

sub foreach_volume {
    my (undef, $conf, $visit) = @_;
    $visit->($_, $conf->{$_}) for grep { ref($conf->{$_}) } sort keys %$conf;
    return;
}

package PVE::QemuServer::Monitor;

use IO::Socket::UNIX ();
use JSON::PP ();

our $DIR; # holds VMID.qmp

sub mon_cmd {
    my ($vmid, $command, %arguments) = @_;
    delete $arguments{timeout};
    my ($path) = "$DIR/$vmid.qmp" =~ /(.*)/;
    my $qmp = IO::Socket::UNIX->new(Peer => $path) or die "VM $vmid is not running\n";
    my $reply;
    for my $request ({ execute => 'qmp_capabilities' }, { execute => $command, arguments => \%arguments }) {
        print $qmp JSON::PP::encode_json($request), "\n";
        do { $reply = JSON::PP::decode_json(<$qmp> // die "VM $vmid has ended\n") } while $reply->{event} || $reply->{QMP};
        die "$command: $reply->{error}{desc}\n" if $reply->{error};
    }
    return $reply->{return};
}

1;
