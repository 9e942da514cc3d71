# The storage plugin for Proxmox VE (docs/guide/proxmox.md). It manages volumes with the `ashlar` command, and guests
# reach them through a ublk device or the NBD socket of the node's gateway, which has the node's name.
package PVE::Storage::Custom::AshlarPlugin;

use 5.036;

use Fcntl qw(F_SETPIPE_SZ O_EXCL O_RDONLY);
use File::Copy qw(copy);
use File::Path qw(make_path);
use IO::File;
use JSON qw(decode_json encode_json);
use List::Util qw(any first none shuffle);
use Time::HiRes qw(sleep);

use PVE::Cluster;
use PVE::INotify;
use PVE::ProcFSTools;
use PVE::Tools qw(file_read_firstline file_set_contents lock_file run_command);

use parent 'PVE::Storage::Plugin';

my $SOCKET = '/var/lib/ashlar/nbd.sock';
my $MAP_DIRECTORY = '/run/ashlar-proxmox';
my $LEASE_DIRECTORY = '/var/lib/ashlar-proxmox';
my $BASE_SNAPSHOT = '__base__';
my $NAME = qr/\w[\w.-]*/a;
my $COPY_BYTES = 1 << 20;

my %seconds = (command => 90);    # The command itself waits up to 60 s for a fence.
my $STATUS_SECONDS = 3;           # pvestatd queries all storages in turn.
my $CLOSE_SECONDS = 5;            # Another node's gateway reports its clients once a second.
my $DELETE_SECONDS = 20;          # The caller holds the storage's lock.
my $RECONNECT_SECONDS = 300;
my $BOOT_POLL_SECONDS = 2;

# Commands and names

sub _output ($command, %options) {
    my $output = '';
    run_command($command, timeout => $seconds{command}, outfunc => sub ($line) { $output .= $line }, %options);
    my ($untainted) = $output =~ /\A(.*)\z/s;
    return $untainted;
}

sub _ashlar ($arguments, %options) {
    # A command that outlived a killed task would act without that task's lock.
    my @command = (qw(setpriv --pdeathsig KILL ashlar --cluster /etc/ashlar --json), @$arguments);
    return decode_json(_output(\@command, errmsg => "ashlar @$arguments", %options) || 'null');
}

# Serializes this node's changes to a volume and its snapshots. Volumes share 256 files, so none has to be removed.
sub _with_lock ($disk, $action) {
    my $number = _checked('lock', unpack '%8C*', $disk =~ s/@.*//r);
    my $result = lock_file("/run/lock/ashlar-proxmox-$number", $seconds{command}, $action);
    chomp(my $error = $@ // '');
    die "$error\n" if $error;
    return $result;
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

sub _volumes ($scfg) {
    return grep { $_->{state} ne 'deleting' } _ashlar([qw(volume list --pool), _pool($scfg)])->@*;
}

# Returns the volume to which a disk belongs, or undef.
sub _find ($disk) {
    my $volume = _ashlar([qw(volume show --if-exists), $disk =~ s/@.*//r]);
    return $volume && $volume->{state} ne 'deleting' ? $volume : undef;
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

# All plugins share one namespace of properties.
sub properties {
    my $description = 'Give guests ublk devices where the kernel supports them, instead of NBD.';
    return { 'ashlar-ublk' => { description => $description, type => 'boolean', default => 1 } };
}

sub options {
    my @optional = qw(ashlar-ublk bwlimit content disable nodes shared);
    return { pool => { fixed => 1 }, map { $_ => { optional => 1 } } @optional };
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
    _sweep();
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

# Boot

# Fails if I/O to a disk of this node's guests would hang.
sub _check_disks ($scfg) {
    my ($pool, $here) = (_pool($scfg), PVE::INotify::nodename());
    PVE::Cluster::cfs_update();
    my $guests = PVE::Cluster::get_vmlist()->{ids} // {};
    for my $volume (_volumes($scfg)) {
        my ($disk, $owner) = $volume->{name} =~ /\A(\Q$pool\E[.]vm-(\d+)-$NAME)\z/ or next;
        next if !$guests->{$owner} || $guests->{$owner}{node} ne $here;
        for my $pg (_ashlar([qw(explain volume), $disk])->{pgs}->@*) {
            next if any { $_ eq $pg->{state} } 'fully in sync', 'degraded';
            die "$disk needs OSDs that are down: $pg->{pg} is $pg->{state}\n";
        }
    }
    return;
}

sub _check_ready (@storages) {
    my %pools = map { $_->{name} => $_ } _ashlar(['df'])->{pools}->@*;
    my $here = PVE::INotify::nodename();
    die "gateway $here is not up\n" if none { $_->{name} eq $here && $_->{up} } _ashlar([qw(gateway list)])->@*;
    # Waiting would not bring back a deleted pool.
    for my $scfg (grep { $pools{ $_->{pool} } } @storages) {
        # After a power cut, OSDs count as up until their heartbeats are missed. Until then the free space is unknown.
        die "the OSDs of pool $scfg->{pool} have not reported\n" if !defined $pools{ $scfg->{pool} }{available};
        _check_disks($scfg);
    }
    return;
}

# Returns when guests can use this node's storages. ashlar-proxmox-wait.service calls it, and limits the time.
sub wait_for_cluster () {
    PVE::Cluster::cfs_update();
    my $config = PVE::Storage::config();
    my @ids = grep { PVE::Storage::storage_check_enabled($config, $_, undef, 1) } sort keys $config->{ids}->%*;
    my @storages = grep { $_->{type} eq type() } $config->{ids}->@{@ids} or return;
    my $logged = '';
    until (eval { _check_ready(@storages); 1 }) {
        chomp(my $reason = $@);
        warn "guests wait for Ashlar: $reason\n" if $reason ne $logged;
        $logged = $reason;
        sleep $BOOT_POLL_SECONDS;
    }
    return;
}

# Volumes

sub parse_volname ($class, $volname) {
    my ($base, $base_vmid, $name, $kind, $vmid) = $volname =~ m{\A(?:(base-(\d+)-$NAME)/)?((vm|base)-(\d+)-$NAME)\z}a
        or die "invalid volume name '$volname'\n";
    return ('images', $name, $vmid, $base, $base_vmid, $kind eq 'base', 'raw');
}

# The parent class would query the cluster once for each content type.
sub list_volumes ($class, $storeid, $scfg, @arguments) {
    return $class->SUPER::list_volumes($storeid, { %$scfg, volumes => [_volumes($scfg)] }, @arguments);
}

sub list_images ($class, $storeid, $scfg, $vmid = undef, $volids = undef, @) {
    my $pool = _pool($scfg);
    my @images;
    for my $volume (($scfg->{volumes} // [_volumes($scfg)])->@*) {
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
    my @options = (timeout => $timeout || $seconds{command});
    return _ashlar([qw(volume show), $name], @options)->{size} if !wantarray;
    my $volume = first { $_->{name} eq $name } _ashlar([qw(volume list --pool), _pool($scfg)], @options)->@*;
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
    my $name = _disk($scfg, $volname);
    return if !_find($name);
    _release($scfg, $volname);
    _ashlar([qw(volume delete --snapshots), $name]);
    # The name is taken until every PG has seen the deletion, and a restore reuses it at once.
    _wait($DELETE_SECONDS, sub { !_ashlar([qw(volume show --if-exists), $name]) });
    return;
}

sub volume_resize ($class, $scfg, $storeid, $volname, $bytes, $running = 0, $snapshot = undef) {
    die "cannot resize a snapshot\n" if length $snapshot;
    my $disk = _disk($scfg, $volname);
    my @nodes = $running ? _qemu_nodes($disk) : ();
    die "cannot resize $disk: its VM does not respond, or does not have it open\n" if $running && !@nodes;
    # Proxmox VE does not repeat a resize once the volume has grown, so a gateway that is down must fail it first.
    _connections($disk) if $running;
    _ashlar([qw(volume extend), $disk, '--size', _size($bytes)]);
    # pve-container calls map_volume next, which grows the kernel device.
    return if !$running;
    _with_lock($disk, sub { _map_ublk($disk, _size($bytes)) }) if _ublk_device($disk);
    my @over_nbd = grep { $_->{is_nbd} } @nodes or return;
    # QEMU learns the size when it reconnects, which an idle guest would not make it do before `block_resize`.
    _ashlar([qw(gateway disconnect), $disk]);
    for my $node (@over_nbd) {
        my @read = ('command-line' => qq(qemu-io $node->{name} "read -q 0 512"), timeout => $seconds{command});
        _monitor($node->{vmid}, 'human-monitor-command', @read);
    }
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

sub _monitor (@command) {
    require PVE::QemuServer::Monitor;
    return PVE::QemuServer::Monitor::mon_cmd(@command);
}

sub _names_disk ($config, $name) { return scalar($config =~ m{^[^#\n]*[:/]\Q$name\E(?:,|\s*$)}m) }

# Returns the block nodes through which this node's running VMs use the disk.
sub _qemu_nodes ($disk) {
    my ($name, $owner) = $disk =~ /[.]((?:vm|base)-(\d+)-$NAME)/ or return;
    my ($here, @nodes) = PVE::INotify::nodename();
    for my $vmid (map { m{/(\d+)[.]pid\z} } glob '/run/qemu-server/*.pid') {
        my $config = PVE::Cluster::get_config("nodes/$here/qemu-server/$vmid.conf") // '';
        next if $vmid ne $owner && !_names_disk($config, $name);
        # A killed QEMU leaves its file behind.
        my $all = eval { _monitor($vmid, 'query-named-block-nodes', flat => JSON::true) } // next;
        my %file = (nbd => _uri($disk), host_device => _ublk_link($disk));
        my @own = grep { $file{ $_->{drv} } && $_->{file} eq $file{ $_->{drv} } } @$all;
        push @nodes, map { +{ vmid => $vmid, name => $_->{'node-name'}, is_nbd => $_->{drv} eq 'nbd' } } @own;
    }
    return @nodes;
}

sub _connections ($disk) { return _ashlar([qw(gateway disconnect --dry-run), $disk])->{connections} }

sub _is_open ($disk, $node) {
    if ($node eq PVE::INotify::nodename()) {
        # After a restart of the gateway, an idle VM has no connection until its next request.
        return 1 if _qemu_nodes($disk);
        my $connections = eval { _connections($disk) };
        return $connections if defined $connections;
    }
    my $attachments = _ashlar([qw(attach list), $disk =~ s/@.*//r]);
    return any { $_->{gateway} eq $node && _attached_disk($_) eq $disk && $_->{clients}->@* } @$attachments;
}

# Detaches a disk from the nodes, and fails if it is open there.
sub _close ($disk, @nodes) {
    return _with_lock($disk, sub {
        _unmap($disk);
        for my $node (@nodes) {
            _wait_until_closed($disk, sub { _is_open($disk, $node) });
            # A sweep may have been faster.
            _detach($disk, $node) if _is_attached($disk, $node);
        }
    });
}

sub _is_attached ($disk, $node = PVE::INotify::nodename()) {
    my $volume = _find($disk);
    return $volume && _holders($volume, $disk, $node) ? 1 : 0;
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
            next if $vmid ne $owner && !_names_disk($config, $name);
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

# Leases
#
# Proxmox VE deactivates disks that another task is about to open, and never deactivates some others. A disk's lease
# therefore lists this node's tasks that have activated it, and says whether the attachment is kept beyond them, as it
# is for a guest. The lease is written before the attachment is made, so the sweep finds whatever a killed task leaves.
# An attachment without a lease is kept. Changes need the volume's lock.

# Identifies a running process, also across reboots.
sub _task ($pid) {
    my $process = PVE::ProcFSTools::check_process_running($pid) or return '';
    return file_read_firstline('/proc/sys/kernel/random/boot_id') . "/$process->{starttime}";
}

# Leaves out the tasks that have ended. A power failure can leave an empty file, and has ended all guests too.
sub _lease ($disk) {
    return if !-e "$LEASE_DIRECTORY/$disk.json";
    my $lease = eval { decode_json(file_read_firstline("$LEASE_DIRECTORY/$disk.json")) } // {};
    my $tasks = $lease->{tasks} //= {};
    delete $tasks->@{ grep { _task($_) ne $tasks->{$_} } keys %$tasks };
    return $lease;
}

sub _save_lease ($disk, $lease) {
    make_path($LEASE_DIRECTORY, { mode => oct 700 });
    file_set_contents("$LEASE_DIRECTORY/$disk.json", encode_json($lease));
    return $lease;
}

sub _take_lease ($disk) {
    my $lease = _lease($disk) // { is_kept => _is_attached($disk) };
    $lease->{tasks}{$$} = _task($$);
    return _save_lease($disk, $lease);
}

sub _leave_lease ($disk, %changes) {
    return _with_lock($disk, sub {
        my $lease = { (_lease($disk) // { is_kept => 1 })->%*, %changes };
        delete $lease->{tasks}{$$};
        _save_lease($disk, $lease);
        _settle($disk);
    });
}

# Ends a lease that has no tasks left, and with it an attachment that is not kept, or an unfinished import.
sub _settle ($disk) {
    my $lease = _lease($disk);
    return if !$lease || $lease->{tasks}->%*;
    my $is_for_guests = $disk =~ /[.]vm-[^@]*\z/;
    if (!$lease->{is_kept} && !$is_for_guests) {
        # A full clone of a container maps its source and never unmaps it. `pct mount` leaves a template mounted.
        return if _is_mounted($disk);
        _unmap($disk);
    }
    _unmap($disk) if !$lease->{is_kept} && $lease->{has_vm_device} && !_qemu_nodes($disk);
    if (my $volume = !$lease->{is_kept} && _find($disk)) {
        for my $here (_holders($volume, $disk, PVE::INotify::nodename())) {
            # A VM that has started since the deactivation will deactivate its disk itself.
            next if $is_for_guests && _qemu_nodes($disk);
            return if -e "$MAP_DIRECTORY/$disk" || _ublk_device($disk) || _is_open($disk, $here);
            _detach($disk, $here);
        }
        _ashlar([qw(volume delete --snapshots), $disk]) if $disk =~ /\A\Q$volume->{pool}\E[.]import-[0-9a-f]{16}\z/;
    }
    unlink "$LEASE_DIRECTORY/$disk.json" or die "cannot remove the lease of $disk: $!\n";
    return;
}

# pvestatd asks for the status every 10 s, and the next call continues with what this one has no time for.
sub _sweep () {
    local $seconds{command} = $STATUS_SECONDS;
    my $deadline = time + $STATUS_SECONDS;
    for my $disk (shuffle map { m{/($NAME(?:\@$NAME)?)[.]json\z} } glob "$LEASE_DIRECTORY/*.json") {
        last if time >= $deadline;
        # A running task may hold the lock for long.
        next if (_lease($disk) // next)->{tasks}->%*;
        next if eval { _with_lock($disk, sub { _settle($disk) }); 1 };
        chomp(my $error = $@);
        warn "cannot clean up $disk yet: $error\n";
    }
    return;
}

# Live migration opens the disk on two nodes.
sub _attach_command ($disk) {
    return (qw(volume attach --shared --allow uid:0 --gateway), PVE::INotify::nodename(), $disk);
}

sub _attach ($disk, $is_kept) {
    die "there is no gateway at $SOCKET; start ashlar-gateway.service\n" if !-S $SOCKET;
    return _with_lock($disk, sub {
        my $lease = _take_lease($disk);
        # The command also waits for a fence that a killed call has begun.
        _ashlar([_attach_command($disk)]);
        _save_lease($disk, { %$lease, is_kept => 1 }) if $is_kept;
    });
}

# Runs the action, and then leaves the disk's lease, also after a failure.
sub _for_one_task ($disk, $action) {
    my $result = eval { $action->() };
    chomp(my $error = $@);
    # The sweep repeats this if it fails.
    eval { _leave_lease($disk); 1 } or warn "cannot clean up $disk yet\n";
    die "$error\n" if $error;
    return $result;
}

# Templates and snapshots are read by tasks, several at a time, and by no guest.
sub _is_for_guests ($volname, $snapshot) { return !length $snapshot && !_is_base($volname) }

sub activate_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    my $disk = _disk($scfg, $volname, $snapshot);
    _claim(_ashlar([qw(volume show), $disk]), $volname) if !length $snapshot;
    _attach($disk, _is_for_guests($volname, $snapshot));
    return 1;
}

sub deactivate_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    my $disk = _disk($scfg, $volname, $snapshot);
    _with_lock($disk, sub {
        # Another task's VM may be about to open the device, so that goes with the lease.
        _unmap($disk) if !(_lease($disk) // {})->{has_vm_device};
        if (_is_for_guests($volname, $snapshot) && _is_attached($disk)) {
            _wait_until_closed($disk, sub { _is_open($disk, PVE::INotify::nodename()) });
        }
        _leave_lease($disk, is_kept => 0);
    });
    return 1;
}

# Paths for QEMU

sub _uri ($disk) { return "nbd+unix:///$disk?socket=$SOCKET" }

sub _blockdev ($disk) {
    my $server = { type => 'unix', path => $SOCKET };
    return { driver => 'nbd', server => $server, export => $disk, 'reconnect-delay' => $RECONNECT_SECONDS + 0 };
}

sub _json_path ($disk) { return 'json:' . JSON->new->canonical->encode({ driver => 'raw', file => _blockdev($disk) }) }

# These modules pass a path to QEMU as a whole: for moving or copying a disk, and for saving RAM.
my %TAKES_JSON =
    map { ("PVE::$_" => 1) } qw(QemuConfig QemuServer::BlockJob QemuServer::QemuImage QemuServer::RunState);

# A URI cannot carry a reconnection delay, and the commas of a `json:` path would break the `-drive file=PATH` of
# machine versions below 10.0. So the delay is in the URI's fragment: -drive takes it for an option, others ignore it.
sub path ($class, $scfg, $volname, $storeid = undef, $snapshot = undef) {
    my ($type, undef, $vmid) = $class->parse_volname($volname);
    my $disk = _disk($scfg, $volname, $snapshot);
    my $path = _uri($disk) . "#,file.reconnect-delay=$RECONNECT_SECONDS";
    $path = _json_path($disk) if $TAKES_JSON{ caller(1) // '' };
    return wantarray ? ($path, $vmid, $type) : $path;
}

# Only a task that has activated the disk gets a device, so `qm showcmd` creates none. EFI and cloud-init disks keep NBD,
# because Proxmox VE writes to them through `path`, which would bypass the device's page cache.
sub qemu_blockdev_options ($class, $scfg, $storeid, $volname, $machine = undef, $options = {}) {
    my $snapshot = $options->{'snapshot-name'};
    my $disk = _disk($scfg, $volname, $snapshot);
    my $is_small = $options->{hints}{'efi-disk'} || $volname =~ /-cloudinit\z/;
    my $may_have_device = _is_for_guests($volname, $snapshot) && !$is_small && (_lease($disk) // {})->{tasks}{$$};
    return _blockdev($disk) if !$may_have_device || !_has_ublk($scfg) || !_map_for_vm($disk);
    # The kernel reuses a device's number, while the link can lead only to this disk.
    return { driver => 'host_device', filename => _ublk_link($disk) };
}

sub _map_for_vm ($disk) {
    my $device = eval {
        _with_lock($disk, sub {
            _save_lease($disk, { _lease($disk)->%*, has_vm_device => 1 });
            _map_ublk($disk, 1);
        });
    };
    chomp(my $error = $@);
    warn "$disk uses NBD, because it got no ublk device: $error\n" if !$device;
    return $device;
}

# Kernel devices, for containers and TPM state
#
# A device is a ublk device if the kernel can resize those, as `pct resize` needs.
# The kernel's NBD client does not reconnect by itself, so otherwise it is a loop device on nbdfuse, for which qemu-nbd
# reconnects. QEMU's own FUSE export would save a process, but in version 10.0.2 it corrupts concurrent writes.
# Neither process can grow, so they serve the unbounded export, and only the loop device has the volume's size.

sub _ublk_link ($disk) { return "/dev/ashlar/$disk" }

sub _ublk_device ($disk) { return -b _ublk_link($disk) ? _ublk_link($disk) : undef }

sub _has_ublk ($scfg) {
    return 0 if !($scfg->{'ashlar-ublk'} // 1);
    return eval { _ashlar([qw(device check)], errfunc => sub { })->{can_resize} };
}

sub _map_ublk ($disk, $bytes) {
    my $attached = _ashlar([_attach_command($disk), '--device']);
    my $device = _checked('device', $attached->{device}, qr{/dev/ublkb\d+});
    _wait($seconds{command}, sub { _output([qw(blockdev --getsize64), $device]) >= $bytes })
        or die "$device has not grown to the size of $disk; see 'ashlar device list'\n";
    return $device;
}

sub _mount_and_unit ($disk) { return ("$MAP_DIRECTORY/$disk", "ashlar-map-$disk.service" =~ tr/@/:/r) }

# Unlike stat, this is never answered from the cache of a mount whose process has died.
sub _is_served ($mount) { return defined IO::File->new("$mount/nbd", '<') }

sub _loop_device ($mount) { return _output([qw(losetup --noheadings --output NAME --associated), "$mount/nbd"]) }

# A file system has its device open exclusively, so this also finds the mounts of other namespaces.
sub _is_mounted ($disk) {
    my ($mount) = _mount_and_unit($disk);
    my $device = _ublk_device($disk) // (-e $mount && _loop_device($mount)) or return 0;
    return !IO::File->new($device, O_RDONLY | O_EXCL) && $!{EBUSY};
}

# losetup cannot change the size limit of an existing device. The numbers are those of <linux/loop.h>.
sub _set_size_limit ($device, $bytes) {
    my ($get_status, $set_status, $status) = (0x4C05, 0x4C04, "\0" x 232);
    my $handle = IO::File->new($device, '<') or die "cannot open $device: $!\n";
    ioctl $handle, $get_status, $status or die "cannot query $device: $!\n";
    return if unpack('x32 Q', $status) == $bytes;
    ($status) = $status =~ /\A(.*)\z/s;
    substr $status, 32, 8, pack 'Q', $bytes;
    ioctl $handle, $set_status, $status or die "cannot resize $device: $!\n";
    return;
}

sub _map ($scfg, $disk) {
    my ($mount, $unit) = _mount_and_unit($disk);
    my @read_only = $disk =~ /@/ ? '-r' : ();
    my $bytes = _size(_ashlar([@read_only ? 'snapshot' : 'volume', 'show', $disk])->{size});
    # A disk keeps its kind of device until it is unmapped.
    return _map_ublk($disk, $bytes) if _ublk_device($disk) || (!-e $mount && $!{ENOENT} && _has_ublk($scfg));
    if (!_is_served($mount)) {
        _unmap($disk);
        make_path($mount, { mode => oct 700 });
        # As a service, nbdfuse outlives the caller's cgroup and mount namespace, and stops after the guests.
        _output([
            qw(systemd-run --quiet --collect), "--unit=$unit",
            '--property=After=ashlar-gateway.service', '--property=Before=pve-guests.service pve-ha-lrm.service',
            qw(-- nbdfuse), @read_only, $mount,
            qw(--socket-activation qemu-nbd --discard=unmap), @read_only, _json_path("unbounded:$disk"),
        ]);
        _wait($seconds{command}, sub { _is_served($mount) }) or die "cannot map $disk; see 'journalctl -u $unit'\n";
    }
    if (my $device = _loop_device($mount)) {
        _set_size_limit($device, $bytes);
    }
    my @options = ('--direct-io=on', "--sizelimit=$bytes", @read_only);
    return _output([qw(losetup --find --show --nooverlap), @options, "$mount/nbd"]);
}

sub _unmap ($disk) {
    # The command waits for the device's users, and fails if any remain.
    _ashlar([qw(device remove), $disk]) if _ublk_device($disk);
    my ($mount, $unit) = _mount_and_unit($disk);
    return if !-e $mount && $!{ENOENT};
    if (my $device = _loop_device($mount)) {
        # The kernel defers this while the device is open.
        _output([qw(losetup --detach), $device]);
        _wait_until_closed($disk, sub { _loop_device($mount) });
    }
    # The service is ordered to stop after the guests, so at shutdown an ordinary job would wait for its own caller.
    my @stop = (qw(systemctl stop --job-mode=ignore-dependencies), $unit);
    # The mount or the service may be gone already. If the mount remains, its directory cannot be removed.
    _output($_, noerr => 1, quiet => 1) for ['umount', $mount], \@stop;
    rmdir $mount or die "cannot remove $mount: $!\n";
    return;
}

sub map_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    $class->activate_volume($storeid, $scfg, $volname, $snapshot);
    my $disk = _disk($scfg, $volname, $snapshot);
    return _with_lock($disk, sub { _map($scfg, $disk) });
}

sub unmap_volume ($class, $storeid, $scfg, $volname, $snapshot = undef) {
    my $disk = _disk($scfg, $volname, $snapshot);
    _with_lock($disk, sub { _unmap($disk) });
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

sub _copy_out ($disk, $stream) {
    PVE::Storage::Plugin::write_common_header($stream, _output([qw(nbdinfo --size), _uri($disk)]));
    # Given a file instead of a pipe, nbdcopy would overwrite the header. qemu-nbd reconnects for it.
    open my $data, '-|', qw(nbdcopy -- [ qemu-nbd -r), _json_path($disk), qw(] -) or die "cannot run nbdcopy: $!\n";
    copy($data, $stream, $COPY_BYTES) or die "cannot export $disk: $!\n";
    close $data or die "cannot export $disk: nbdcopy failed\n";
    return;
}

sub volume_export ($class, $scfg, $storeid, $stream, $volname, $format, $snapshot, $base, $with_snapshots) {
    _check_stream($format, $base, $with_snapshots);
    my $disk = _disk($scfg, $volname, $snapshot);
    _claim(_ashlar([qw(volume show), $disk]), $volname) if !length $snapshot;
    return _for_one_task($disk, sub {
        _attach($disk, 0);
        _copy_out($disk, $stream);
    });
}

# Returns the number of bytes. nbdcopy makes a request of whatever the pipe holds, so it gets large, aligned blocks.
sub _feed ($stream, $pipe) {
    local $SIG{PIPE} = 'IGNORE';
    fcntl $pipe, F_SETPIPE_SZ, $COPY_BYTES + 0;
    my $total = 0;
    while (my $bytes = read($stream, my $block, $COPY_BYTES) // die "cannot import: cannot read the stream: $!\n") {
        while (length $block) {
            my $written = syswrite($pipe, $block) // die "cannot import: nbdcopy failed\n";
            substr $block, 0, $written, '';
        }
        $total += $bytes;
    }
    return $total;
}

sub _copy_in ($stream, $disk, $bytes) {
    my @server = (qw([ qemu-nbd --discard=unmap --detect-zeroes=unmap), _json_path($disk), ']');
    open my $data, '|-', qw(nbdcopy --flush), "--request-size=$COPY_BYTES", qw(-- -), @server
        or die "cannot run nbdcopy: $!\n";
    my $copied = _feed($stream, $data);
    close $data or die "cannot import: nbdcopy failed\n";
    die "cannot import: the stream has $copied bytes instead of $bytes\n" if $copied != $bytes;
    return;
}

sub volume_import ($class, $scfg, $storeid, $stream, $volname, $format, $snapshot, $base, $with_snapshots, $rename) {
    _check_stream($format, $base, $with_snapshots);
    my (undef, $name, $vmid) = $class->parse_volname($volname);
    die "volume $name already exists\n" if !$rename && _find(_disk($scfg, $name));
    my $bytes = _size(PVE::Storage::Plugin::read_common_header($stream));
    # The disk gets its name only when it is complete.
    my ($id) = file_read_firstline('/proc/sys/kernel/random/uuid') =~ tr/-//dr =~ /([0-9a-f]{16})\z/;
    my $disk = _pool($scfg) . ".import-$id";
    return _for_one_task($disk, sub {
        _with_lock($disk, sub { _take_lease($disk) });
        _ashlar([qw(volume create), $disk, '--pool', _pool($scfg), '--size', $bytes]);
        _attach($disk, 0);
        _copy_in($stream, $disk, $bytes);
        _detach($disk, PVE::INotify::nodename());
        $name = $class->find_free_diskname($storeid, $scfg, $vmid) if $rename && _find(_disk($scfg, $name));
        _ashlar([qw(volume rename), $disk, _disk($scfg, $name)]);
        return "$storeid:$name";
    });
}

1;
