# Replaces the module of qemu-server that looks up the target of `drive-mirror`.
package PVE::QemuServer::BlockJob;

use 5.036;

use PVE::Storage;

sub mirror_target ($config, $volid) { return scalar PVE::Storage::path($config, $volid) }

1;
