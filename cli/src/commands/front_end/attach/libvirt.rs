//! `ashlar volume attach --libvirt`: describes an attachment as a `<disk>` element of a libvirt domain.

use crate::args::AttachArgs;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_gateway::vhost_socket;
use ashlar_types::control::{AttachmentInfo, VolumeInfo};
use ashlar_types::export::Principal;
use ashlar_types::iscsi::{IscsiInitiator, IscsiLogin};
use ashlar_types::tenure::{Tenure, export_name};
use ashlar_types::{ClusterId, SectorSize, StableId};
use std::fmt::{self, Write};

/// How long QEMU holds NBD requests while the gateway is away, before the guest gets errors.
const RECONNECT_SECONDS: u32 = 60;

pub(super) fn check(args: &AttachArgs) -> Result<(), CliError> {
    if args.libvirt && args.chap.is_some() && args.chap_secret_file.is_none() {
        let what = "libvirt's disk XML cannot hold a generated CHAP secret; supply one with --chap-secret-file, and \
                    store it with `virsh secret-set-value`";
        return Err(CliError::Usage { what: what.to_owned() });
    }
    Ok(())
}

/// Replaces the text with the XML, and adds the XML to the JSON.
pub(super) fn with_xml(mut output: Output, xml: String) -> Output {
    output.json["libvirt_xml"] = xml.as_str().into();
    Output { human: xml, ..output }
}

/// Prefers TCP, which needs no file permissions and stays valid when the domain migrates.
pub(super) fn nbd(
    args: &AttachArgs,
    cluster: ClusterId,
    attachment: &AttachmentInfo,
    sector_size: SectorSize,
    is_tls: bool,
) -> String {
    let allowed = &attachment.terms.policy.allow;
    let is_local_only = !allowed.is_empty() && allowed.iter().all(|client| matches!(client, Principal::User(_)));
    let (host, tls) = if is_local_only {
        if is_tls {
            note("the XML uses the Unix socket without TLS; add tls='yes' and tlsHostname if nbd_tls.unix is set");
        }
        (format!("<host transport='unix' socket='{}'/>", Escaped(&attachment.nbd_socket)), "")
    } else {
        (tcp_host(&attachment.nbd_address), if is_tls { " tls='yes'" } else { "" })
    };
    let export = export_name(&attachment.name, Tenure::of(cluster, attachment));
    let attributes = format!("protocol='nbd' name='{}'{tls}", Escaped(export));
    let source = element("source", &attributes, &[host, format!("<reconnect delay='{RECONNECT_SECONDS}'/>")]);
    network_disk(args, cluster, attachment.stable_id(), sector_size, source)
}

/// QEMU's initiator has no multipath, so the disk has one portal.
pub(super) fn iscsi(
    args: &AttachArgs,
    cluster: ClusterId,
    volume: &VolumeInfo,
    target: &str,
    entry: &IscsiInitiator,
    portal: &str,
) -> String {
    let mut children = vec![tcp_host(portal)];
    if let Some(IscsiLogin { user, .. }) = &entry.login {
        let secret = format!("<secret type='iscsi' usage='ashlar-{}'/>", Escaped(&args.name));
        children.push(element("auth", &format!("username='{}'", Escaped(user)), &[secret]));
    }
    if let Some(initiator) = &entry.name {
        children.push(format!("<initiator><iqn name='{}'/></initiator>", Escaped(initiator)));
    }
    let source = element("source", &format!("protocol='iscsi' name='{}/0'", Escaped(target)), &children);
    network_disk(args, cluster, volume.stable_id(), volume.properties.sector_size, source)
}

/// libvirt rejects `<serial>`, `<readonly>` and `<shareable>` here. The gateway reports the first two to the guest.
pub(super) fn vhost_user(args: &AttachArgs, socket: &str) -> Result<String, CliError> {
    // libvirt 11.3 accepts such a path, saves it unescaped, and then cannot parse the domain's definition.
    if socket.contains(['&', '<', '\'']) {
        let what = format!(
            "{} is attached, but libvirt cannot use the vhost-user socket {socket:?}, because its path contains &, < \
             or '; detach it, and either use NBD or change the gateway's nbd_socket",
            args.name
        );
        return Err(CliError::Usage { what });
    }
    let reconnect = "<reconnect enabled='yes' timeout='1'/>".to_owned();
    let source = element("source", &format!("type='unix' path='{}'", Escaped(socket)), &[reconnect]);
    let driver = "<driver name='qemu' type='raw'/>".to_owned();
    Ok(element("disk", "type='vhostuser' device='disk' snapshot='no'", &[driver, source, target(args)]))
}

fn network_disk(
    args: &AttachArgs,
    cluster: ClusterId,
    volume: StableId,
    sector_size: SectorSize,
    source: String,
) -> String {
    let driver = "<driver name='qemu' type='raw' cache='none' discard='unmap'/>".to_owned();
    // The same as over vhost-user, so that a guest's fstab survives a change of protocol.
    let serial = vhost_socket::serial(cluster, volume, &args.name);
    let mut children = vec![driver, source, target(args), format!("<serial>{}</serial>", serial.0.escape_ascii())];
    // QEMU shows a guest 512-byte sectors, whatever the server announces.
    if sector_size != SectorSize::Bytes512 {
        children.push(format!("<blockio logical_block_size='{sector_size}' physical_block_size='{sector_size}'/>"));
    }
    if args.read_only || args.name.snapshot.is_some() {
        children.push("<readonly/>".to_owned());
    } else if args.shared {
        children.push("<shareable/>".to_owned());
    }
    element("disk", "type='network' device='disk'", &children)
}

fn target(args: &AttachArgs) -> String {
    format!("<target dev='{}' bus='virtio'/>", Escaped(&args.libvirt_target))
}

/// libvirt takes an IPv6 address without brackets.
fn tcp_host(address: &str) -> String {
    match address.rsplit_once(':') {
        Some((host, port)) => {
            format!("<host name='{}' port='{}'/>", Escaped(host.trim_matches(['[', ']'])), Escaped(port))
        }
        None => format!("<host name='{}'/>", Escaped(address)),
    }
}

fn element(name: &str, attributes: &str, children: &[String]) -> String {
    format!("<{name} {attributes}>\n  {}\n</{name}>", children.join("\n").replace('\n', "\n  "))
}

/// An attribute's value. Tabs and line breaks are escaped too, because a parser would turn them into spaces.
struct Escaped<T>(T);

impl<T: fmt::Display> fmt::Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.to_string().chars().try_for_each(|character| match character {
            '<' | '>' | '&' | '\'' | '"' | '\t' | '\n' | '\r' => write!(f, "&#{};", u32::from(character)),
            _ => f.write_char(character),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::tcp_host;

    #[test]
    fn hosts_are_escaped_and_have_no_brackets() {
        assert_eq!(tcp_host("[::1]:10809"), "<host name='::1' port='10809'/>");
        assert_eq!(tcp_host("ä'/><&\n:1"), "<host name='ä&#39;/&#62;&#60;&#38;&#10;' port='1'/>");
    }
}
