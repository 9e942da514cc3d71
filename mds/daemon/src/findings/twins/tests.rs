use super::*;
use crate::MdsConfig;
use ashlar_types::{BootId, ClusterId, Level, Name};
use ashlar_wire_control::{ControlClient, ControlClientError, Security, dial, encode_request, proto};
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use tokio::time::{sleep, timeout};

const PAUSE: Duration = Duration::from_millis(100);

fn register(gateway: &str, boot: u64) -> ControlRequest {
    let (nbd_address, nbd_socket) = (String::new(), String::new());
    ControlRequest::RegisterGateway { gateway: gateway.into(), boot: BootId(boot), nbd_address, nbd_socket }
}

fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

fn open(gateway: &str) -> ControlRequest {
    ControlRequest::OpenAttachment { name: name("v").into(), gateway: gateway.into(), boot: BootId(2) }
}

#[test]
fn a_certificate_speaks_only_for_its_own_daemons() {
    let of = |role: Role, request: ControlRequest| {
        let who = Identity::new(ClusterId(1), role, name("h1"));
        subject(Some(&who), &request).map(|(daemon, purpose)| format!("{daemon} {purpose:?}")).unwrap_or_default()
    };
    let change = || ControlRequest::RecordsChange(Box::default());
    let poll = || ControlRequest::RecordsOf { prefix: format!("{AGENT_TASKS}h1/"), after: None };
    let duty = ControlRequest::DutyTake { duty: name("mirrors"), holder: "h1.example/[::]:8776".into(), seconds: 5 };
    assert_eq!(of(Role::Gateway, register("h1", 1)), "gateway.h1 Run");
    assert_eq!(of(Role::Gateway, open("h1")), "gateway.h1 Act");
    assert_eq!(of(Role::Gateway, change()), "gateway.h1 Act");
    assert_eq!(of(Role::Osd, poll()), "agent.h1 Run");
    assert_eq!(of(Role::Osd, change()), "agent.h1 Act");
    assert_eq!(of(Role::Api, duty), "api.h1:8776 Act");
    assert_eq!(of(Role::Gateway, register("h2", 1)), "");
    assert_eq!(of(Role::Osd, register("h1", 1)), "");
    assert_eq!(of(Role::Admin, poll()), "");
    assert_eq!(of(Role::Admin, change()), "");
}

/// Makes attempts in the name of `machine` until the node leads. Returns the first other answer.
async fn ask_as(machine: &Machine, address: &str, request: ControlRequest) -> Result<ControlReply, ControlError> {
    loop {
        if let Ok(channel) = dial(address, &Security::Plaintext).await {
            let message = machine.label(tonic::Request::new(encode_request(&request, Level::NEWEST)));
            let answer = proto::control_client::ControlClient::new(channel).request(message).await.expect("an answer");
            let answer: Result<ControlReply, ControlError> = answer.into_inner().try_into().expect("a valid answer");
            if !matches!(answer, Err(ControlError::NotLeader { .. } | ControlError::Undecided)) {
                return answer;
            }
        }
        sleep(PAUSE).await;
    }
}

/// Runs the node until `test` has completed.
async fn with_node<T>(config: &MdsConfig, test: impl Future<Output = T>) -> T {
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let node = tokio::spawn(crate::run(config.clone(), async { stopped.await.unwrap_or_default() }));
    let outcome = timeout(Duration::from_secs(60), test).await;
    drop(stop);
    node.await.expect("no panic").expect("a clean shutdown");
    outcome.expect("the test finishes in time")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cloned_gateway_is_refused_by_this_leader_and_the_next() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    // A loopback address of this process alone, so that no other test takes the port while the node is stopped.
    let [low, high, ..] = std::process::id().to_le_bytes();
    let address = TcpListener::bind((Ipv4Addr::new(127, high, low, 250), 0)).and_then(|it| it.local_addr());
    let address = address.expect("a free port").to_string();
    let peers = json!([{ "id": 1, "address": address }]);
    let config = json!({ "id": 1, "data_dir": directory.path().join("mds"), "listen": address, "peers": peers });
    let config: MdsConfig = serde_json::from_value(config).expect("a configuration");
    // The original's address is only a label. This process is the clone.
    let original = Machine { id: "original".into(), address: IpAddr::from([192, 0, 2, 3]) };
    let clone = ControlClient::new([address.clone()]).expect("an address");

    let (refusals, found) = with_node(&config, async {
        while ask_as(&original, &address, register("g", 1)).await.is_err() {
            sleep(PAUSE).await;
        }
        let heartbeat =
            ControlRequest::GatewayHeartbeat { gateway: "g".into(), host: "h".into(), level: Level::NEWEST };
        let key = format!("{WHEREABOUTS}gateway.g");
        loop {
            let _ = ask_as(&original, &address, heartbeat.clone()).await;
            let refusals =
                [clone.request_within(register("g", 2), PAUSE).await, clone.request_within(open("g"), PAUSE).await];
            let record = records::get(&clone, &key).await.ok().flatten();
            let found = record.as_ref().and_then(Whereabouts::of).filter(|(_, found)| !found.twins.is_empty());
            let is_decided = refusals.iter().all(|it| !it.as_ref().is_err_and(ControlClientError::is_outage));
            if refusals[0].is_ok() || (is_decided && found.is_some()) {
                return (refusals, found);
            }
            sleep(PAUSE).await;
        }
    })
    .await;
    for refusal in refusals {
        let Err(ControlClientError::Refused(ControlError::Unavailable(why))) = &refusal else { panic!("{refusal:?}") };
        assert!(why.contains("192.0.2.3"), "{why}");
    }
    let (_, found) = found.expect("a record");
    assert_eq!((found.address, found.twins.len()), (original.address, 1));

    let (of_clone, of_rebooted) = with_node(&config, async {
        while ask_as(&original, &address, register("other", 1)).await.is_err() {
            sleep(PAUSE).await;
        }
        let second_clone = Machine { id: "clone".into(), address: IpAddr::from([192, 0, 2, 4]) };
        let rebooted = Machine { id: "rebooted".into(), ..original.clone() };
        (ask_as(&second_clone, &address, register("g", 3)).await, ask_as(&rebooted, &address, register("g", 4)).await)
    })
    .await;
    assert!(matches!(of_clone, Err(ControlError::Busy)), "{of_clone:?}");
    assert!(of_rebooted.is_ok(), "{of_rebooted:?}");
}
