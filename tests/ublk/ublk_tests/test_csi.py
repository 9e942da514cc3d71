"""The CSI plugin on a node that runs a gateway. A second cluster of the host has the volume API."""

from csi_calls import encode, fields

from .case import DeviceTest, ashlar, eventually, run

CLUSTER = "/var/lib/second"
GIB = 1 << 30
STAGED, PUBLISHED = "/run/kubelet/staged", "/run/kubelet/pod"
CAPABILITY = {2: {1: "ext4"}, 3: {1: 1}}
CONFIG = f"""
socket = "/run/kubelet/csi.sock"
controller = true
[node]
state_directory = "/run/kubelet/volumes"
initiator_file = "/run/kubelet/no-open-iscsi"
gateway_config = "{CLUSTER}/gateway/config.toml"
"""
UP = f"ashlar up --dir {CLUSTER} --osds 1 --osd-size 512MiB"
PLUGIN = f"sh -c '. {CLUSTER}/openrc; exec ashlar csi --config /run/kubelet/csi.toml'"


def call(method, request):
    reply = f"call('/run/kubelet/csi.sock', '{method}', bytes.fromhex('{encode(request).hex()}'), 150)"
    return bytes.fromhex(run(f'cd /opt; python3 -Bc "from csi_calls import call; print({reply}.hex())"'))


class CsiTest(DeviceTest):
    def setUp(self):
        super().setUp()
        run(f"mkdir -p {STAGED}; cat >/run/kubelet/csi.toml; {UP} </dev/null >/dev/null", CONFIG)
        self.addCleanup(run, f"systemctl stop csi; ashlar down --dir {CLUSTER}")
        run(f"systemd-run --quiet --collect --unit=csi {PLUGIN}")
        eventually(lambda: call("Controller/ListVolumes", {}))

    def use(self, volume, node):
        context = fields(call("Controller/ControllerPublishVolume", {1: volume, 2: node, 3: CAPABILITY}), 1)
        call("Node/NodeStageVolume", {1: volume, 2: context, 3: STAGED, 4: CAPABILITY})
        call("Node/NodePublishVolume", {1: volume, 2: context, 3: STAGED, 4: PUBLISHED, 5: CAPABILITY})
        self.assertRegex(run(f"findmnt --noheadings --output SOURCE {PUBLISHED}"), r"^/dev/ublkb\d+$")

    def release(self, volume, node):
        call("Node/NodeUnpublishVolume", {1: volume, 2: PUBLISHED})
        call("Node/NodeUnstageVolume", {1: volume, 2: STAGED})
        self.assertEqual(ashlar("device list"), [])
        call("Controller/ControllerUnpublishVolume", {1: volume, 2: node})

    def is_abnormal(self, volume):
        return fields(fields(call("Node/NodeGetVolumeStats", {1: volume, 2: PUBLISHED}), 2)[0], 1) == [1]

    def test_a_claim_is_a_device_that_grows_outlives_its_gateway_and_is_fenced(self):
        if not ashlar("device check")["can_resize"]:
            run("echo InitiatorName=iqn.2026-12.example:a >/run/kubelet/no-open-iscsi")
            self.assertEqual(
                fields(call("Node/NodeGetInfo", {}), 1), [b"iqn.2026-12.example:a"], "it offers no gateway"
            )
            return
        [node] = fields(call("Node/NodeGetInfo", {}), 1)
        [volume] = fields(fields(call("Controller/CreateVolume", {1: "claim", 3: CAPABILITY}), 1)[0], 2)
        self.use(volume, node)
        run(f"kill -KILL $(cat {CLUSTER}/run/gateway.pid); {UP} </dev/null >/dev/null")
        run(f"echo kept >{PUBLISHED}/file; sync {PUBLISHED}/file")
        call("Controller/ControllerExpandVolume", {1: volume, 2: {1: 2 * GIB}})
        call("Node/NodeExpandVolume", {1: volume, 2: PUBLISHED, 3: {1: 2 * GIB}})
        self.assertGreater(int(run(f"df --block-size=1 --output=size {PUBLISHED}").split()[1]), GIB)
        eventually(lambda: self.assertFalse(self.is_abnormal(volume)))

        self.expects_errors = True
        call("Controller/ControllerUnpublishVolume", {1: volume, 2: node})
        self.refusal(f"echo fenced >>{PUBLISHED}/file; sync {PUBLISHED}/file")
        eventually(lambda: self.assertTrue(self.is_abnormal(volume)))
        self.release(volume, node)
        self.use(volume, node)
        self.assertEqual(run(f"cat {PUBLISHED}/file"), "kept\n")
        self.release(volume, node)
