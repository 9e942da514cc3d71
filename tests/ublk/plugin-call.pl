#!/usr/bin/perl
# Calls the storage plugin for Proxmox VE on a single node, and prints the result:  plugin-call.pl METHOD VOLUME [ARGUMENT]
# The emulated host lacks Proxmox VE's modules, so this has the few functions that mapping a disk needs.
use 5.036;

use IO::Socket::UNIX;
use JSON qw(decode_json encode_json);
use Sys::Hostname qw(hostname);

sub PVE::Tools::run_command ($command, %options) {
    open my $pipe, '-|', @$command or die "cannot run @$command: $!\n";
    chomp(my @lines = <$pipe>);
    close $pipe or $options{noerr} or die "@$command failed\n";
    $options{outfunc}->($_) for @lines;
    return $? >> 8;
}

sub PVE::Tools::lock_file ($path, $timeout, $action) { return eval { $action->() } }

sub PVE::Tools::file_read_firstline ($path) {
    open my $file, '<', $path or return;
    chomp(my $line = <$file>);
    close $file or die "cannot read $path: $!\n";
    return $line;
}

sub PVE::Tools::file_set_contents ($path, $text) {
    open my $file, '>', $path or die "cannot write $path: $!\n";
    print {$file} $text;
    return close $file;
}

sub PVE::Cluster::get_nodelist () { return [hostname()] }

sub PVE::Cluster::get_config ($path) { return '' }

sub PVE::QemuServer::Monitor::mon_cmd ($vmid, $command, %arguments) {
    my $qmp = IO::Socket::UNIX->new("/run/qemu-server/$vmid.qmp") or die "VM $vmid does not run\n";
    my $reply = <$qmp>;
    for my $request ({ execute => 'qmp_capabilities' }, { execute => $command, arguments => \%arguments }) {
        print {$qmp} encode_json($request);
        $reply = decode_json(scalar <$qmp>);
    }
    return $reply->{return} // die "$reply->{error}{desc}\n";
}

sub PVE::INotify::nodename () { return hostname() }

sub PVE::ProcFSTools::check_process_running ($pid) { return -e "/proc/$pid" && { starttime => 0 } }

sub PVE::Storage::Plugin::api { return }

push @PVE::Tools::ISA, 'Exporter';
@PVE::Tools::EXPORT_OK = qw(file_read_firstline file_set_contents lock_file run_command);
local @INC{ map { "PVE/$_.pm" } qw(Cluster INotify ProcFSTools QemuServer/Monitor Storage/Plugin Tools) } = (__FILE__) x 6;
do '/opt/AshlarPlugin.pm' or die "cannot load the plugin: $@\n";

my ($method, @disk) = @ARGV;
my $plugin = 'PVE::Storage::Custom::AshlarPlugin';
my $scfg = { pool => 'default', 'ashlar-ublk' => $ENV{UBLK} };

sub blockdev ($volname, $hint = 'none') {
    return encode_json($plugin->qemu_blockdev_options($scfg, 'storage', $volname, '10.0', { hints => { $hint => 1 } }));
}

# What qemu-server does for these commands of `qm`.
my %task = (
    showcmd => \&blockdev,
    start => sub ($volname, @hint) { $plugin->activate_volume('storage', $scfg, $volname) && blockdev($volname, @hint) },
    resize => sub ($volname, $bytes) {
        $plugin->volume_resize($scfg, 'storage', $volname, $bytes, 1);
        encode_json(PVE::QemuServer::Monitor::mon_cmd(100, 'block_resize', 'node-name' => 'disk', size => $bytes + 0));
    },
    has_ublk => sub () { 0 + $plugin->can('_has_ublk')->($scfg) },
);
say $task{$method} ? $task{$method}->(@disk) : $plugin->$method('storage', $scfg, @disk);
