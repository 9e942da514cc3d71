//! Shared connections, and the limit on connections.

use super::super::ConnectionLimit;
use super::extents;
use super::toy::{CLUSTER, Client, Heard, OSD, REFUSED, Running, UNANSWERED, hello, request, start, start_limited};
use ashlar_types::{BootId, OsdId};
use ashlar_wire::{CHANNELS_MAX, Hello, HelloStatus, IoKind, Message, PeerHello};
use bytes::Bytes;

const MIB: u32 = 1 << 20;

fn status(client: &mut Client) -> Option<HelloStatus> {
    client.receive().map(|message| match message {
        Message::HelloReply(reply) => reply.status,
        other => panic!("expected a hello's reply, not {other:?}"),
    })
}

/// A connection with the channels 1 to `sessions`.
fn shared(shell: &Running, sessions: u64) -> Client {
    let mut client = shell.stranger();
    for channel in 1..=sessions {
        client.send_on(channel, &hello(1));
        assert_eq!((status(&mut client), client.channel()), (Some(HelloStatus::Welcome), channel));
    }
    client
}

/// The next message must be the reply to this request.
fn assert_served(client: &mut Client, channel: u64) {
    client.send_on(channel, &extents(9999));
    assert_eq!((client.reply().op.number.0, client.channel()), (9999, channel));
}

fn osd_hello() -> Message {
    let from = PeerHello::Osd { id: OsdId(2), boot: BootId(2) };
    Message::Hello(Hello { cluster: CLUSTER, to: OSD, from, connection: 1 })
}

#[test]
fn a_thousand_sessions_share_a_connection_and_all_end_with_it() {
    let shell = start(Vec::new());
    let mut client = shared(&shell, 1000);
    (1..=1000).for_each(|channel| assert_served(&mut client, channel));
    assert_eq!(
        ["connections_open", "client_connections", "shared_sessions"].map(|name| shell.count(name)),
        [1, 1, 1000]
    );
    drop(client);
    (0..1000).for_each(|_| shell.hears(Heard::Closed));
    assert_eq!(["client_connections", "shared_sessions"].map(|name| shell.count(name)), [0, 0]);
    shell.stop();
}

#[test]
fn a_session_that_is_refused_or_closed_by_either_side_leaves_the_others_alone() {
    let shell = start(Vec::new());
    let mut client = shared(&shell, 3);
    client.send_on(4, &hello(REFUSED));
    assert_eq!(status(&mut client), Some(HelloStatus::Denied));
    assert_eq!((client.receive(), client.channel()), (Some(Message::Close), 4));
    // The core replies to this one and closes.
    client.send_on(2, &request(5, IoKind::Extents, 0, 13, Bytes::new()));
    assert_eq!(client.reply().op.number.0, 5);
    assert_eq!((client.receive(), client.channel()), (Some(Message::Close), 2));
    client.send_on(3, &Message::Close);
    shell.hears(Heard::Closed);
    for closed in [2, 3, 4, 77] {
        client.send_on(closed, &extents(1));
    }
    assert_served(&mut client, 1);
    assert_eq!(shell.count("shared_sessions"), 1);
    shell.stop();
}

#[test]
fn sessions_whose_large_reads_wait_hold_up_no_other_session() {
    let shell = start(Vec::new());
    let mut client = shared(&shell, 2);
    // Sixty times what a connection is admitted at once, and the core answers none.
    for number in 1..=4000 {
        client.send_on(1, &request(number, IoKind::Read, UNANSWERED, MIB, Bytes::new()));
    }
    client.send_on(2, &request(1, IoKind::Read, 0, MIB, Bytes::new()));
    assert_eq!((client.reply().payload.len(), client.channel()), (MIB as usize, 2));
    assert_served(&mut client, 1);
    assert!(shell.count("messages_received_total") < 4000, "some reads of the first session still wait");
    shell.stop();
}

#[test]
fn sessions_that_together_ask_for_more_than_a_connection_may_queue_all_get_their_answers() {
    let shell = start(Vec::new());
    let mut client = shared(&shell, 150);
    for channel in 1..=150 {
        for number in 1..=3 {
            client.send_on(channel, &request(number, IoKind::Read, 0, MIB, Bytes::new()));
        }
    }
    let mut replies = [0; 150];
    for _ in 0..450 {
        assert_eq!(client.reply().payload.len(), MIB as usize);
        replies[client.channel() as usize - 1] += 1;
    }
    assert_eq!((replies, shell.count("connections_stalled_total")), ([3; 150], 0));
    shell.stop();
}

#[test]
fn a_session_beyond_the_most_of_a_connection_is_closed_and_counted() {
    let shell = start(Vec::new());
    let most = CHANNELS_MAX as u64;
    let mut client = shared(&shell, most);
    client.send_on(most + 1, &hello(1));
    assert_eq!((client.receive(), client.channel()), (Some(Message::Close), most + 1));
    assert_eq!(shell.count("connections_refused_total"), 1);
    assert_served(&mut client, most);
    shell.stop();
}

#[test]
fn misused_channels_are_malformed() {
    let shell = start(Vec::new());
    let (mut with, mut without, mut osd) = (shared(&shell, 1), shell.client(), shell.stranger());
    with.send(&extents(1));
    without.send_on(1, &hello(2));
    osd.send_on(1, &osd_hello());
    assert_eq!([with, without, osd].map(|mut client| client.receive()), [None, None, None]);
    assert_eq!(shell.count("connections_malformed_total"), 3);
    shell.stop();
}

#[test]
fn a_shared_connection_without_a_welcome_session_is_closed() {
    let shell = start(Vec::new());
    let (mut refused, mut emptied, mut busy) = (shell.stranger(), shared(&shell, 1), shared(&shell, 1));
    refused.send_on(1, &hello(REFUSED));
    assert_eq!((status(&mut refused), refused.receive()), (Some(HelloStatus::Denied), Some(Message::Close)));
    busy.send_on(1, &Message::Close);
    busy.send_on(2, &hello(2));
    assert_eq!(status(&mut busy), Some(HelloStatus::Welcome));
    emptied.send_on(1, &Message::Close);
    assert_eq!((refused.receive(), emptied.receive()), (None, None));
    assert_served(&mut busy, 2);
    shell.stop();
}

#[test]
fn osds_have_room_when_clients_and_silent_connections_have_none() {
    // Room for four connections without a hello.
    let shell = start_limited(Vec::new(), None, ConnectionLimit::new(2, 32));
    let (plain, mut sharing, mut third) = (shell.client(), shared(&shell, 10), shell.stranger());
    third.send(&hello(1));
    assert_eq!((status(&mut third), shell.count("connections_refused_total")), (None, 1));
    shell.hears(Heard::Closed);

    let mut silent: Vec<Client> = (0..4).map(|_| shell.stranger()).collect();
    let mut osd = shell.stranger();
    osd.send(&osd_hello());
    assert_eq!(status(&mut osd), Some(HelloStatus::Welcome));
    assert_eq!((silent[0].receive(), shell.count("connections_refused_total")), (None, 2));

    sharing.send_on(11, &hello(1));
    assert_eq!(status(&mut sharing), Some(HelloStatus::Welcome), "a session needs no place of its own");
    drop(plain);
    shell.hears(Heard::Closed);
    shell.client();
    shell.stop();
}
