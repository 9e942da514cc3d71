# Replaces qemu-server's client for QMP.
package PVE::QemuServer::Monitor;

use 5.036;

use IO::Socket::UNIX;
use JSON qw(decode_json encode_json);

sub _execute ($socket, $command, %arguments) {
    $socket->print(encode_json({ execute => $command, arguments => \%arguments }));
    while (my $line = $socket->getline()) {
        my $reply = decode_json($line);
        die "$reply->{error}{desc}\n" if $reply->{error};
        return $reply->{return} if exists $reply->{return};
    }
    die "QEMU has closed the connection\n";
}

sub mon_cmd ($vmid, $command, %arguments) {
    my $socket = IO::Socket::UNIX->new("/run/qemu-server/$vmid.qmp") or die "VM $vmid not running\n";
    delete $arguments{timeout};
    _execute($socket, 'qmp_capabilities');
    return _execute($socket, $command, %arguments);
}

1;
