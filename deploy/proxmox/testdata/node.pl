# perl -T node.pl PROGRAM DIR - one Proxmox node for the tests in cmd/blockrepl/e2e.
#
# Each line of input is a JSON array: a method of the plugin, and its arguments, which are tainted. Each line of
# output has the method's results, or its error. The methods "qmp" and "configure" belong to the stand-ins.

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

my %own = (
    qmp => sub { PVE::QemuServer::Monitor::mon_cmd($_[0], $_[1], %{ $_[2] // {} }) },
    configure => sub { $PVE::QemuConfig::CONFIGS{ $_[0] } = $_[1] },
);
while (my $line = <STDIN>) {
    my ($method, @args) = @{ JSON::PP::decode_json($line) };
    ($method) = $method =~ /(\w+)/;
    my @results = eval { $own{$method} ? $own{$method}->(@args) : PVE::Storage::Custom::BlockreplPlugin->$method(@args) };
    print $replies JSON::PP::encode_json({ results => \@results, error => "$@" }), "\n";
}
