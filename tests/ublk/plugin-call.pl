#!/usr/bin/perl
# Calls the storage plugin for Proxmox VE on a single node, and prints the result:  plugin-call.pl METHOD VOLUME [SNAPSHOT]
# The emulated host lacks Proxmox VE's modules, so this has the few functions that mapping a disk needs.
use 5.036;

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

sub PVE::INotify::nodename () { return hostname() }

sub PVE::ProcFSTools::check_process_running ($pid) { return -e "/proc/$pid" && { starttime => 0 } }

sub PVE::Storage::Plugin::api { return }

push @PVE::Tools::ISA, 'Exporter';
@PVE::Tools::EXPORT_OK = qw(file_read_firstline file_set_contents lock_file run_command);
local @INC{ map { "PVE/$_.pm" } qw(Cluster INotify ProcFSTools Storage/Plugin Tools) } = (__FILE__) x 5;
do '/opt/AshlarPlugin.pm' or die "cannot load the plugin: $@\n";

my ($method, @disk) = @ARGV;
my $plugin = 'PVE::Storage::Custom::AshlarPlugin';
say $method eq 'has_ublk' ? 0 + $plugin->can('_has_ublk')->() : $plugin->$method('storage', { pool => 'default' }, @disk);
