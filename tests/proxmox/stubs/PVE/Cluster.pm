# Replaces the cluster file system by the plain directory /etc/pve. A node has no quorum while /run/no-quorum exists.
package PVE::Cluster;

use 5.036;

use Exporter qw(import);

use PVE::Tools qw(file_get_contents file_set_contents lock_file);

our @EXPORT_OK = qw(cfs_lock_file cfs_read_file cfs_register_file cfs_write_file);

my (%parsers, %writers, %guests);

sub cfs_register_file ($name, $parser, $writer) {
    ($parsers{$name}, $writers{$name}) = ($parser, $writer);
    return;
}

sub get_config ($name) { return -e "/etc/pve/$name" ? file_get_contents("/etc/pve/$name") : undef }

sub cfs_read_file ($name) { return $parsers{$name} ? $parsers{$name}->($name, get_config($name)) : {} }

sub cfs_write_file ($name, $data) { return file_set_contents("/etc/pve/$name", $writers{$name}->($name, $data)) }

sub cfs_lock_file ($name, @arguments) { return lock_file('/etc/pve/lock', @arguments) }

sub cfs_lock_storage (@arguments) { return cfs_lock_file(@arguments) }

sub check_cfs_quorum {
    die "no quorum\n" if -e '/run/no-quorum';
    return 1;
}

# Like the real list of guests, this one is stale until it is updated.
sub cfs_update {
    %guests = ();
    for my $path (glob '/etc/pve/nodes/*/*/*.conf') {
        my ($node, $type, $vmid) = $path =~ m{nodes/(\w+)/(qemu|lxc).*/(\d+)};
        $guests{$vmid} = { node => $node, type => $type };
    }
    return;
}

sub get_vmlist { return { ids => \%guests } }

sub get_nodelist { return [qw(pve1 pve2)] }

1;
