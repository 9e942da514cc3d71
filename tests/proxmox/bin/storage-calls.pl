#!/usr/bin/perl -T
# Calls a function of PVE::Storage for each line of JSON, in taint mode like pvedaemon, and prints its result or error.
use 5.036;

use JSON qw(decode_json encode_json);

use PVE::QemuServer::BlockJob;
use PVE::Storage;

local $ENV{PATH} = '/usr/sbin:/usr/bin';
local $SIG{__WARN__} = sub ($warning) { say encode_json({ warning => $warning }) };
STDOUT->autoflush(1);

while (my $line = STDIN->getline()) {
    my ($function, @arguments) = decode_json($line)->@*;
    my $taint = substr $line, 0, 0;
    @arguments = map { defined && !ref ? "$_$taint" : $_ } @arguments;
    my $code = PVE::Storage->can($function) // PVE::QemuServer::BlockJob->can($function);
    my $result = eval { [$code->(PVE::Storage::config(), @arguments)] };
    say encode_json($result ? { result => $result } : { error => "$@" });
}
