//! The XML of `volume attach --libvirt`. `tests/libvirt/run` gives it to a real libvirtd.

use ashlar_test_kit::Cluster;

fn attach(options: &str) -> Vec<&str> {
    ["volume", "attach"].into_iter().chain(options.split(' ')).collect()
}

#[test]
fn the_xml_follows_the_options_and_bad_options_attach_nothing() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    for (options, reason) in [
        ("v --libvirt --iscsi --chap me", "--chap-secret-file"),
        ("v --libvirt --iscsi --chap me --chap-mutual it", "--chap-mutual"),
        ("v --libvirt --libvirt-target /dev/vdb", "such as vda"),
        ("v --libvirt-target vdc", "--libvirt"),
        ("v --libvirt --open", "--iscsi or --nvme"),
    ] {
        let ran = cluster.run(&attach(options));
        assert!(!ran.ok && ran.stdout.is_empty() && ran.stderr.contains(reason), "{options}: {}", ran.stderr);
    }
    // The first of these would fail if the volume were attached.
    for (options, present, absent) in [
        ("", "<host name='127.0.0.1'", "<readonly/>"),
        (" --libvirt-target vdaa", "dev='vdaa'", "<shareable/>"),
        (" --shared", "<shareable/>", "tls="),
        (" --read-only", "<readonly/>", "<shareable/>"),
        (" --allow uid:7", "transport='unix'", "<host name="),
        (" --allow uid:7 --allow 127.0.0.1", "<host name=", "transport="),
        (" --vhost-user --read-only", "type='vhostuser'", "<readonly/>"),
        (" --iscsi --initiator iqn.a:b", "<iqn name='iqn.a:b'/>", "<auth"),
        (" --iscsi --open", "protocol='iscsi'", "<initiator"),
    ] {
        let options = format!("v --libvirt{options}");
        let xml = cluster.ok(&attach(&options));
        assert!(xml.starts_with("<disk ") && xml.contains(present) && !xml.contains(absent), "{options}: {xml}");
        cluster.ok(&["volume", "detach", "v"]);
        let json = cluster.json(&attach(&options));
        // An NBD export's name ends with its attachment's number.
        let without_digits = |xml: &str| xml.replace(char::is_numeric, "");
        assert_eq!(json["libvirt_xml"].as_str().map(without_digits), Some(without_digits(xml.trim_end())));
        assert_eq!(json["gateway"], "gateway.1");
        cluster.ok(&["volume", "detach", "v"]);
    }
}
