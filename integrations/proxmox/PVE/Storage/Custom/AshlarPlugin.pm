# The storage plugin for Proxmox VE (docs/guide/proxmox.md). It manages volumes with the `ashlar` command, and guests
# reach them through the NBD socket of the node's gateway, which has the node's name.
package PVE::Storage::Custom::AshlarPlugin;

use 5.036;

use File::Copy qw(copy);
use File::Path qw(make_path);
use IO::File;
use JSON qw(decode_json);
use List::Util qw(any first none);
use Time::HiRes qw(sleep);

use PVE::Cluster;
use PVE::INotify;
use PVE::Tools qw(lock_file run_command);

use parent 'PVE::Storage::Plugin';

my $SOCKET = '/var/lib/ashlar/nbd.sock';
my $MAP_DIRECTORY = '/run/ashlar-proxmox';
my $BASE_SNAPSHOT = '__base__';
my $NAME = qr/\w[\w.-]*/a;

my $COMMAND_SECONDS = 90;    # The command itself waits up to 60 s for a fence.
my $STATUS_SECONDS = 3;      # pvestatd queries all storages in turn.
my $CLOSE_SECONDS = 5;       # A gateway reports its clients once a second.
my $DELETE_SECONDS = 20;     # The caller holds the storage's lock.
my $RECONNECT_SECONDS = 300;

# Commands and names

sub _output ($command, %options) {
    my $output = '';
    run_command($command, timeout => $COMMAND_SECONDS, outfunc => sub ($line) { $output .= $line }, %options);
    my ($untainted) = $output =~ /\A(.*)\z/s;
    return $untainted;
}

sub _ashlar ($arguments, %options) {
    my @command = (qw(ashlar --cluster /etc/ashlar --json), @$arguments);
    return decode_json(_output(\@command, errmsg => "ashlar @$arguments", %options));
}

sub _checked ($what, $text, $pattern = $NAME) {
    my ($untainted) = $text =~ /\A($pattern)\z/ or die "invalid $what '$text'\n";
    return $untainted;
}

sub _pool ($scfg) { return _checked('pool name', $scfg->{pool}) }

sub _size ($bytes) { return _checked('size', int $bytes, qr/[1-9][0-9]*/) }

# Returns Ashlar's name of a volume or snapshot. All pools share one namespace, so it starts with the pool's name.
sub _disk ($scfg, $volname, $snapshot = undef) {
    my $volume = _pool($scfg) . '.' . (__PACKAGE__->parse_volname($volname))[1];
    return $volume if !length $snapshot;
    my $name = _checked('snapshot name', $snapshot);
    return "$volume\@$name";
}

sub _is_base ($volname) { return (__PACKAGE__->parse_volname($volname))[5] }

sub _volumes () {
    return grep { $_->{state} ne 'deleting' } _ashlar([qw(volume list)])->@*;
}

# Returns nothing if the volume does not exist. The exit status does not distinguish that from other errors.
sub _find ($scfg, $volname) {
    my $name = _disk($scfg, $volname);
    my $volume = eval { _ashlar([qw(volume show), $name]) };
    return $volume if $volume && $volume->{state} ne 'deleting';
    chomp(my $error = $@);
    die "$error\n" if any { $_->{name} eq $name } _volumes();
    return;
}

sub _has_snapshot ($volume, $snapshot) {
    return any { $_->{name} eq $snapshot } $volume->{snapshots}->@*;
}

sub _wait ($seconds, $is_done) {
    my $deadline = time + $seconds;
    until ($is_done->()) {
        return 0 if time > $deadline;
        sleep 0.25;
    }
    return 1;
}

sub _wait_until_closed ($disk, $is_open) {
    _wait($CLOSE_SECONDS, sub { !$is_open->() }) or die "$disk is in use; stop the guest or task that has it open\n";
    return;
}

# Configuration

sub api { return 15 }

sub type { return 'ashlar' }

sub plugindata {
    return {
        content => [{ images => 1, rootdir => 1 }, { images => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => {},
    };
}

sub options {
    return { pool => { fixed => 1 }, map { $_ => { optional => 1 } } qw(bwlimit content disable nodes shared) };
}

sub check_config ($class, @arguments) {
    my $scfg = $class->SUPER::check_config(@arguments);
    die "an Ashlar storage is always shared\n" if !($scfg->{shared} //= 1);
    return $scfg;
}

sub on_add_hook ($class, $storeid, $scfg, @) {
    $class->status($storeid, $scfg) if !$scfg->{nodes} || $scfg->{nodes}{ PVE::INotify::nodename() };
    return;
}

sub activate_storage { return 1 }

sub status ($class, $storeid, $scfg, @) {
    my $name = _pool($scfg);
    my $pool = first { $_->{name} eq $name } _ashlar(['df'], timeout => $STATUS_SECONDS)->{pools}->@*;
    die "pool '$name' does not exist; see 'ashlar pool list'\n" if !$pool;
    my ($data_shards) = split /[+]/, $pool->{ec} // 1;
    my ($used, $free) = ($pool->{used} * $data_shards / $pool->{replicas}, $pool->{available} // 0);
    return ($used + $free, $free, $used, 1);
}

sub volume_has_feature ($class, $scfg, $feature, $storeid, $volname, $snapshot = undef, @) {
    my @features = qw(copy rename snapshot sparseinit template);
    @features = qw(clone copy sparseinit) if _is_base($volname);
    @features = qw(clone copy snapshot) if length $snapshot;
    return any { $_ eq $feature } @features;
}

# Volumes

sub parse_volname ($class, $volname) {
    my ($base, $base_vmid, $name, $kind, $vmid) = $volname =~ m{\A(?:(base-(\d+)-$NAME)/)?((vm|base)-(\d+)-$NAME)\z}a
        or die "invalid volume name '$volname'\n";
    return ('images', $name, $vmid, $base, $base_vmid, $kind eq 'base', 'raw');
}

# The parent class would query the cluster once for each content type.
sub list_volumes ($class, $storeid, $scfg, @arguments) {
    return $class->SUPER::list_volumes($storeid, { %$scfg, volumes => [_volumes()] }, @arguments);
}

sub list_images ($class, $storeid, $scfg, $vmid = undef, $volids = undef, @) {
    my $pool = _pool($scfg);
    my @images;
    for my $volume (($scfg->{volumes} // [_volumes()])->@*) {
        my ($name, $owner) = $volume->{name} =~ /\A\Q$pool\E[.]((?:vm|base)-(\d+)-$NAME)\z/ or next;
        my $origin = join '@', map { $_ // '' } $volume->{origin}->@{qw(volume snapshot)};
        my ($base) = $origin =~ /\A\Q$pool\E[.](base-\d+-$NAME)\@$BASE_SNAPSHOT\z/;
        my $volid = "$storeid:" . join '/', $base // (), $name;
        next if $volids ? none { $_ eq $volid } @$volids : defined $vmid && $vmid ne $owner;
        push @images, { volid => $volid, vmid => $owner, size => $volume->{size}, format => 'raw' };
    }
    return \@images;
}

sub volume_size_info ($class, $scfg, $storeid, $volname, $timeout = undef) {
    my $name = _disk($scfg, $volname);
    my @options = (timeout => $timeout || $COMMAND_SECONDS);
    return _ashlar([qw(volume show), $name], @options)->{size} if !wantarray;
    my $volume = first { $_->{name} eq $name } _ashlar([qw(volume list)], @options)->@*;
    die "volume $name does not exist\n" if !$volume;
    my $used = int(($volume->{used} // 0) * $volume->{size} / $volume->{provisioned});
    return ($volume->{size}, 'raw', $used, ($class->parse_volname($volname))[3]);
}

sub alloc_image ($class, $storeid, $scfg, $vmid, $format, $name, $kib) {
    die "unsupported format '$format'; use raw\n" if $format ne 'raw';
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid);
    die "invalid volume name '$name'; it must start with 'vm-$vmid-'\n" if $name !~ /\Avm-\Q$vmid\E-/;
    _ashlar([qw(volume create), _disk($scfg, $name), '--pool', _pool($scfg), '--size', _size($kib * 1024)]);
    return $name;
}

sub free_image ($class, $storeid, $scfg, $volname, @) {
    my $volume = _find($scfg, $volname) or return;
    my $name = $volume->{name};
    # An import that was killed has left its attachment.
    _detach($name, "import-$name") if any { $_->{gateway} eq "import-$name" } $volume->{attachments}->@*;
    _release($scfg, $volname);
    _ashlar([qw(volume delete --snapshots), $name]);
    # The name is taken until every PG has seen the deletion, and a restore reuses it at once.
    _wait($DELETE_SECONDS, sub { none { $_->{name} eq $name } _ashlar([qw(volume list)])->@* });
    return;
}

sub volume_resize ($class, $scfg, $storeid, $volname, $bytes, $running = 0, $snapshot = undef) {
    die "cannot resize a snapshot\n" if length $snapshot;
    die "cannot resize $volname: QEMU cannot grow an open NBD disk; shut the guest down first\n" if $running;
    # A kernel device would keep its old size.
    $class->deactivate_volume($storeid, $scfg, $volname);
    _ashlar([qw(volume extend), _disk($scfg, $volname), '--size', _size($bytes)]);
    return;
}

sub _rename ($scfg, $volname, $name) {
    my ($from, $to) = (_disk($scfg, $volname), _disk($scfg, $name));
    _release($scfg, $volname);
    _ashlar([qw(volume rename), $from, $to]);
    return $volname =~ s{[^/]+\z}{$name}r;
}

sub rename_volume ($class, $scfg, $storeid, $volname, $vmid, $name = undef) {
    return "$storeid:" . _rename($scfg, $volname, $name || $class->find_free_diskname($storeid, $scfg, $vmid));
}

sub create_base ($class, $storeid, $scfg, $volname) {
    die "$volname already belongs to a template\n" if _is_base($volname);
    return _rename($scfg, $volname, ($class->parse_volname($volname))[1] =~ s/\Avm/base/r);
}

sub clone_image ($class, $scfg, $storeid, $volname, $vmid, $snapshot = undef) {
    my $name = $class->find_free_diskname($storeid, $scfg, $vmid);
    if (!length $snapshot) {
        die "cannot clone $volname: it is neither a template's disk nor a snapshot\n" if !_is_base($volname);
        ($snapshot, $name) = ($BASE_SNAPSHOT, ($class->parse_volname($volname))[1] . "/$name");
        # The first clone takes the snapshot, so creating or importing a template has no second step to interrupt.
        my $base = _ashlar([qw(volume show), _disk($scfg, $volname)]);
        $class->volume_snapshot($scfg, $storeid, $volname, $snapshot) if !_has_snapshot($base, $snapshot);
    }
    _ashlar([qw(volume clone), _disk($scfg, $volname, $snapshot), _disk($scfg, $name)]);
    return $name;
}

# Snapshots

sub volume_snapshot_needs_fsfreeze { return 1 }

sub volume_snapshot ($class, $scfg, $storeid, $volname, $snapshot) {
    _ashlar([qw(snapshot create), _disk($scfg, $volname, $snapshot)]);
    return;
}

sub volume_snapshot_rollback ($class, $scfg, $storeid, $volname, $snapshot) {
    my $disk = _disk($scfg, $volname, $snapshot);
    _release($scfg, $volname);
    _ashlar([qw(snapshot revert), $disk]);
    return;
}

sub volume_snapshot_delete ($class, $scfg, $storeid, $volname, $snapshot, @) {
    my $disk = _disk($scfg, $volname, $snapshot);
    my $volume = _ashlar([qw(volume show), _disk($scfg, $volname)]);
    return if !_has_snapshot($volume, $snapshot);
    _close($disk, _holders($volume, $disk, PVE::Cluster::get_nodelist()->@*));
    _ashlar([qw(snapshot delete), $disk]);
    return;
}

# Attachments and fencing

sub _attached_disk ($attachment) { return join '@', $attachment->{volume}, $attachment->{snapshot} // () }

# Returns those of the nodes to which the disk is attached.
sub _holders ($volume, $disk, @nodes) {
    my %holds = map { $_->{gateway} => 1 } grep { _attached_disk($_) eq $disk } $volume->{attachments}->@*;
    return grep { $holds{$_} } @nodes;
}

sub _detach ($disk, $gateway) {
    return _ashlar([qw(volume detach), $disk, '--gateway', _checked('gateway name', $gateway)]);
}

# Detaches a disk from the nodes, unless it is open there: Proxmox VE also deactivates disks that other tasks still use.
sub _close ($disk, @nodes) {
    _with_map_lock($disk, \&_unmap);
    for my $node (@nodes) {
        my $is_open = sub {
            my $attachments = _ashlar([qw(attach list), $disk =~ s/@.*//r]);
            return any { $_->{gateway} eq $node && _attached_disk($_) eq $disk && $_->{clients}->@* } @$attachments;
        };
        _wait_until_closed($disk, $is_open);
        _detach($disk, $node);
    }
    return;
}

# Returns the guests that own the volume or name it in their configuration.
sub _users ($volname) {
    my (undef, $name, $owner) = __PACKAGE__->parse_volname($volname);
    SCAN: for (1 .. 5) {
        # Without quorum, this node may not know that its guests have been recovered elsewhere.
        PVE::Cluster::check_cfs_quorum();
        PVE::Cluster::cfs_update(1);
        my $guests = PVE::Cluster::get_vmlist()->{ids} // {};
        my @users;
        for my $vmid (keys %$guests) {
            my ($node, $type) = $guests->{$vmid}->@{qw(node type)};
            my $directory = $type eq 'qemu' ? 'qemu-server' : $type;
            my $config = PVE::Cluster::get_config("nodes/$node/$directory/$vmid.conf") // next SCAN;
            next if $vmid ne $owner && $config !~ m{^[^#\n]*[:/]\Q$name\E(?:,|\s*$)}m;
            push @users, { node => $node, is_migrating => scalar($config =~ /^lock:\s*migrate\s*$/m) };
        }
        return @users;
    }
    die "cannot find the guests that use $volname, because guests keep moving; try again\n";
}

# Fences the nodes that the volume's guests have left, or fails if this node must not write beside the other holders.
# The attachments are read before the guests: a migration locks its guest before the target attaches, so the target is
# never taken for a leftover.
sub _claim ($volume, $volname) {
    my ($name, $here) = ($volume->{name}, PVE::INotify::nodename());
    my @others = grep { $_ ne $here } map { $_->{gateway} } grep { !$_->{read_only} } $volume->{attachments}->@*;
    my %is_node = map { $_ => 1 } PVE::Cluster::get_nodelist()->@*;
    my $advice = "if it is not in use there, run 'ashlar volume detach $name --gateway NAME'";
    my @outside = grep { !$is_node{$_} } @others;
    die "$name is attached to @outside, outside this Proxmox VE cluster; $advice\n" if @outside;
    return if !@others || _is_base($volname);

    my @users = _users($volname);
    return if any { $_->{is_migrating} } @users;
    my %has_user = map { $_->{node} => 1 } @users;
    die "$name is attached to @others, and no guest of this node uses it; $advice\n" if !$has_user{$here};
    _detach($name, $_) for grep { !$has_user{$_} } @others;
    return;
}

# Ends the attachments that prevent deleting, renaming or reverting a volume. Ashlar refuses those if any remain.
sub _release ($scfg, $volname) {
    my $name = _disk($scfg, $volname);
    my $volume = _ashlar([qw(volume show), $name]);
    my @nodes = PVE::Cluster::get_nodelist()->@*;
    _claim($volume, $volname);
    _close($name, _holders($volume, $name, _is_base($volname) ? @nodes : PVE::INotify::nodename()));
    _close($_, _holders($volume, $_, @nodes)) for map { "$name\@$_->{name}" } $volume->{snapshots}->@*;
    return;
}

sub activate_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    my $disk = _disk($scfg, $volname, $snapshot);
    die "there is no gateway at $SOCKET; start ashlar-gateway.service\n" if !-S $SOCKET;
    _claim(_ashlar([qw(volume show), $disk]), $volname) if !length $snapshot;
    # Live migration opens the disk on two nodes. The command also waits for a fence that a killed call has begun.
    _ashlar([qw(volume attach --shared --allow uid:0 --gateway), PVE::INotify::nodename(), $disk]);
    return 1;
}

sub deactivate_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    my $disk = _disk($scfg, $volname, $snapshot);
    $class->unmap_volume($storeid, $scfg, $volname, $snapshot);
    # Clones run in parallel, and another one may be about to open the template.
    return 1 if _is_base($volname);
    my $volume = _find($scfg, $volname) or return 1;
    _close($disk, _holders($volume, $disk, PVE::INotify::nodename()));
    return 1;
}

sub path ($class, $scfg, $volname, $storeid = undef, $snapshot = undef) {
    my ($type, undef, $vmid) = $class->parse_volname($volname);
    my $uri = 'nbd+unix:///' . _disk($scfg, $volname, $snapshot) . "?socket=$SOCKET";
    return wantarray ? ($uri, $vmid, $type) : $uri;
}

sub qemu_blockdev_options ($class, $scfg, $storeid, $volname, $machine = undef, $options = {}) {
    return {
        driver => 'nbd',
        server => { type => 'unix', path => $SOCKET },
        export => _disk($scfg, $volname, $options->{'snapshot-name'}),
        'reconnect-delay' => $RECONNECT_SECONDS,
    };
}

# Kernel devices, for containers and TPM state
#
# The kernel's NBD client does not reconnect by itself, so a device is a loop device on nbdfuse, for which qemu-nbd
# reconnects. QEMU's own FUSE export would save a process, but in version 10.0.2 it corrupts concurrent writes.

sub _with_map_lock ($disk, $action) {
    make_path($MAP_DIRECTORY, { mode => oct 700 });
    my $unit = "ashlar-map-$disk.service" =~ tr/@/:/r;
    my $result = lock_file("$MAP_DIRECTORY/lock", $COMMAND_SECONDS, $action, $disk, "$MAP_DIRECTORY/$disk", $unit);
    chomp(my $error = $@ // '');
    die "$error\n" if $error;
    return $result;
}

# Unlike stat, this is never answered from the cache of a mount whose process has died.
sub _is_served ($mount) { return defined IO::File->new("$mount/nbd", '<') }

sub _loop_device ($mount) { return _output([qw(losetup --noheadings --output NAME --associated), "$mount/nbd"]) }

sub _map ($disk, $mount, $unit) {
    my @read_only = $disk =~ /@/ ? '-r' : ();
    if (!_is_served($mount)) {
        _unmap($disk, $mount, $unit);
        make_path($mount);
        # As a service, nbdfuse outlives the caller's cgroup and mount namespace, and stops after the guests.
        _output([
            qw(systemd-run --quiet --collect), "--unit=$unit",
            '--property=After=ashlar-gateway.service', '--property=Before=pve-guests.service pve-ha-lrm.service',
            qw(-- nbdfuse), @read_only, $mount,
            qw(--socket-activation qemu-nbd --discard=unmap --image-opts), @read_only,
            "driver=nbd,server.type=unix,server.path=$SOCKET,export=$disk,reconnect-delay=$RECONNECT_SECONDS",
        ]);
        _wait($COMMAND_SECONDS, sub { _is_served($mount) }) or die "cannot map $disk; see 'journalctl -u $unit'\n";
    }
    return _output([qw(losetup --find --show --nooverlap --direct-io=on), @read_only, "$mount/nbd"]);
}

sub _unmap ($disk, $mount, $unit) {
    return if !-e $mount && $!{ENOENT};
    if (my $device = _loop_device($mount)) {
        # The kernel defers this while the device is open.
        _output([qw(losetup --detach), $device]);
        _wait_until_closed($disk, sub { _loop_device($mount) });
    }
    # The mount or the service may be gone already. If the mount remains, its directory cannot be removed.
    _output($_, noerr => 1, quiet => 1) for ['umount', $mount], [qw(systemctl stop), $unit];
    rmdir $mount or die "cannot remove $mount: $!\n";
    return;
}

sub map_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    $class->activate_volume($storeid, $scfg, $volname, $snapshot);
    return _with_map_lock(_disk($scfg, $volname, $snapshot), \&_map);
}

sub unmap_volume ($class, $storeid, $scfg, $volname, $snapshot = undef) {
    _with_map_lock(_disk($scfg, $volname, $snapshot), \&_unmap);
    return 1;
}

# Import and export

sub volume_import_formats ($class, $scfg, $storeid, $volname, $snapshot, $base_snapshot, $with_snapshots) {
    return $with_snapshots || defined $base_snapshot ? () : 'raw+size';
}

sub volume_export_formats ($class, @arguments) { return $class->volume_import_formats(@arguments) }

sub _check_stream ($format, $base_snapshot, $with_snapshots) {
    return if $format eq 'raw+size' && !defined $base_snapshot && !$with_snapshots;
    die "unsupported stream; use the format raw+size, without a base and without snapshots\n";
}

sub volume_export ($class, $scfg, $storeid, $stream, $volname, $format, $snapshot, $base, $with_snapshots) {
    _check_stream($format, $base, $with_snapshots);
    # The volume stays active, because its guest may start meanwhile.
    $class->activate_volume($storeid, $scfg, $volname, $snapshot);
    my $uri = $class->path($scfg, $volname, $storeid, $snapshot);
    PVE::Storage::Plugin::write_common_header($stream, _output([qw(nbdinfo --size), $uri]));
    # Given a file instead of a pipe, nbdcopy would overwrite the header.
    open my $data, '-|', 'nbdcopy', $uri, '-' or die "cannot run nbdcopy: $!\n";
    copy($data, $stream, 1 << 20) or die "cannot export $volname: $!\n";
    close $data or die "cannot export $volname: nbdcopy failed\n";
    return;
}

sub volume_import ($class, $scfg, $storeid, $stream, $volname, $format, $snapshot, $base, $with_snapshots, $rename) {
    _check_stream($format, $base, $with_snapshots);
    my (undef, $name, $vmid) = $class->parse_volname($volname);
    $name = $class->find_free_diskname($storeid, $scfg, $vmid) if $rename && _find($scfg, $name);
    my @options = ('--pool', _pool($scfg), '--size', _size(PVE::Storage::Plugin::read_common_header($stream)));
    my @arguments = (qw(volume import --format raw --sector-size 512), @options, '-', _disk($scfg, $name));
    _ashlar(\@arguments, input => '<&' . fileno $stream, timeout => 0);
    return "$storeid:$name";
}

1;
