# Replaces Proxmox VE's access control: the user may do everything.
package PVE::RPCEnvironment;

use 5.036;

use parent 'PVE::RESTEnvironment';

sub get { return PVE::RESTEnvironment->get() }

sub check { return 1 }

sub check_any { return 1 }

1;
