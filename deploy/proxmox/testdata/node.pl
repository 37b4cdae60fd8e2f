# perl -T node.pl PROGRAM DIR - one Proxmox node for the tests in cmd/blockrepl/e2e.
#
# Each line of input is a JSON array: a method of the plugin, and its arguments, which are tainted. Each line of
# output has the method's results, or its error. The methods in %own belong to the stand-ins.

use strict;
use warnings;

use JSON::PP ();
use Proxmox;
use BlockreplPlugin;

%ENV = (PATH => '/sbin:/bin:/usr/sbin:/usr/bin');
($PVE::Storage::Custom::BlockreplPlugin::PROGRAM, $PVE::QemuServer::Monitor::DIR) = map { /(.*)/ } @ARGV;

open(my $replies, '>&', \*STDOUT) or die $!;
open(STDOUT, '>&', \*STDERR) or die $!;
$replies->autoflush(1);
$SIG{__WARN__} = sub { die "warning: $_[0]" };

# Calls a method under the storage's lock, where every copy is too slow: it leaves a partial volume and times out.
# Returns the method's result, the seconds that copies were given under the lock, and the wait for the lock.
sub locked_and_slow {
    my ($method, @args) = @_;
    ($method) = $method =~ /(\w+)/;
    my ($plugin, $held, $wait) = ('PVE::Storage::Custom::BlockreplPlugin', 0);
    local $PVE::Tools::INTERCEPT = sub {
        my ($program, $noun, $verb, undef, $name, @flags) = @_;
        return undef if "$noun $verb" ne 'volume clone' || !defined($PVE::Storage::Plugin::LOCK_WAIT);
        $wait = $PVE::Storage::Plugin::LOCK_WAIT;
        $held += "@flags" =~ /--timeout (\d+)s/ ? $1 : 3600;
        PVE::Tools::run_command([$program, qw(volume create), "$name.partial", '1MiB', @flags[-2, -1]],
            outfunc => sub { }, errfunc => sub { });
        return 6;
    };
    my $result = $plugin->cluster_lock_storage('storage', 1, undef, sub { $plugin->$method(@args) });
    return ($result, $held, $wait);
}

# Calls a method under the storage's lock, where every copy ends just after its command has timed out.
sub locked_and_late {
    local $PVE::Tools::INTERCEPT = sub {
        my @command = @_;
        return undef if "@command[1, 2]" ne 'volume clone' || !defined($PVE::Storage::Plugin::LOCK_WAIT);
        local $PVE::Tools::INTERCEPT;
        PVE::Tools::run_command([@command[0 .. 4], @command[-2, -1]], outfunc => sub { }, errfunc => sub { });
        return 6;
    };
    return locked(@_);
}

# Calls a method under the storage's lock, as Proxmox does.
sub locked {
    my ($method, @args) = @_;
    ($method) = $method =~ /(\w+)/;
    my $plugin = 'PVE::Storage::Custom::BlockreplPlugin';
    return $plugin->cluster_lock_storage('storage', 1, undef, sub { $plugin->$method(@args) });
}

# Calls a method while the program lists only that snapshot.
sub with_snapshot {
    my ($snapshot, $method, @args) = @_;
    ($method) = $method =~ /(\w+)/;
    no warnings qw(once redefine);
    local *PVE::Storage::Custom::BlockreplPlugin::run = sub { return { bookmarks => [$snapshot] } };
    return PVE::Storage::Custom::BlockreplPlugin->$method(@args);
}

my %own = (
    with_snapshot => \&with_snapshot,
    locked => \&locked,
    locked_and_late => \&locked_and_late,
    locked_and_slow => \&locked_and_slow,
    qmp => sub { PVE::QemuServer::Monitor::mon_cmd($_[0], $_[1], %{ $_[2] // {} }) },
    configure => sub { $PVE::QemuConfig::CONFIGS{ $_[0] } = $_[1] },
);
while (my $line = <STDIN>) {
    my ($method, @args) = @{ JSON::PP::decode_json($line) };
    ($method) = $method =~ /(\w+)/;
    my @results = eval { $own{$method} ? $own{$method}->(@args) : PVE::Storage::Custom::BlockreplPlugin->$method(@args) };
    print $replies JSON::PP::encode_json({ results => \@results, error => "$@" }), "\n";
}
