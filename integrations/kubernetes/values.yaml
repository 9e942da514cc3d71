# Ashlar's OCI image, with its tag, in a registry that the nodes can reach. Required.
image: ""
# Names of Secrets for pulling images.
imagePullSecrets: []

# A Secret with the OS_* variables of a project's member. Only the controller gets it.
credentialSecret: ashlar-csi
# A ConfigMap with the key ca.crt, if the volume API's certificate is from a private CA.
caConfigMap: ""

kubeletDirectory: /var/lib/kubelet
# The SELinux type of the nodes' privileged containers, which the registrar needs. Nodes without SELinux ignore it.
seLinuxType: spc_t
# Without multipath a node uses one gateway, and its I/O stops while that is down.
multipath: true
# Nodes that run an Ashlar gateway on Linux 6.16 or later attach volumes as its ublk devices, unless a class names a
# protocol.
ublk: true
# Fences the volumes of pods that Kubernetes evicts from an unreachable node, so that the pods can start elsewhere.
# It lets the controller list and delete pods in all namespaces.
failover: true
# Availability zones, which must equal the nodes' topology.kubernetes.io/zone labels. Nodes in other zones get no
# plugin. If the list is empty, every node can use every volume.
zones: []
# Lets the scheduler see the project's remaining quota. It needs zones.
storageCapacity: false
# These need the CRDs and the snapshot controller of external-snapshotter.
snapshots: false
# An existing group type enables group snapshots. They also need the CRDs of groupsnapshot.storage.k8s.io/v1beta2, and
# a snapshot controller of version 8.4 or later that runs with --feature-gates=CSIVolumeGroupSnapshot=true.
groupType: ""
log: info

# Each class can have type, encrypted, protocol (iscsi or nvme), fsType, mountOptions, reclaimPolicy and default.
storageClasses:
  - name: ashlar

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.9.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v1.14.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.4.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.14.0
