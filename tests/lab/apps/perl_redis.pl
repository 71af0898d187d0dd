# Perl's Redis against a fleet whose master is killed while it writes. Ports of the sentinels as arguments.
#
# Prints `writing PORT` when the first write is acknowledged and `switched PORT N` when N was written at another master.
use strict;
use warnings;
use Redis;
use Time::HiRes qw(time sleep);

$| = 1;
my $deadline = time + 60;
my $last     = 'nothing failed yet';
my ($redis, $first);

sub client {
    return Redis->new(
        sentinels => [ map { "127.0.0.1:$_" } @ARGV ],
        service   => 'mymaster',
        reconnect => 10, every => 20_000,
        cnx_timeout => 1, read_timeout => 1, write_timeout => 1,
    );
}

for (my $n = 1; time < $deadline; $n++) {
    my $port = eval {
        $redis ||= client();
        $redis->set('client:key', $n);
        $redis->info->{tcp_port};
    };
    if (!$port) {
        chomp($last = $@);
        # A replica that was the master answers, but refuses writes: the sentinels have to be asked again.
        undef $redis if $last =~ /READONLY/;
    }
    elsif (!defined $first) {
        $first = $port;
        print "writing $port\n";
    }
    elsif ($port != $first) {
        print "switched $port $n\n";
        exit;
    }
    sleep 0.02;
}
die "not through the failover; last: $last\n";
