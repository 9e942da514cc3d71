//! Only an administrator's password gives the API's certificate the authority to change a pool.

use super::client::{Client, NONE, PASSWORD, Site};
use ashlar_deploy::cluster;
use ashlar_deploy::place::Place;
use ashlar_test_kit::{Daemons, free_address, text, wait_until};
use ashlar_trust::administrators::{ADMINISTRATORS, Administrator, Ticket, TicketRecord, key};
use ashlar_trust::{Role, unix_now};
use ashlar_types::Revision;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::records::RecordsDelta;
use ashlar_volume_api::core::Time;
use ashlar_volume_api::core::identity::Scope;
use ashlar_volume_api::core::identity::token::{Claims, SigningKey};
use ashlar_volume_api::service::Service;
use ashlar_wire_control::{ControlClient, ControlClientError, administrators, on_behalf_of, records, with_ticket};
use serde_json::json;
use std::time::Duration;

const OTHER_PASSWORD: &str = "another password";

fn connect(site: &Site, role: Role) -> ControlClient {
    let addresses = Place::Folder(site.cluster.dir().to_owned()).mds_addresses().unwrap();
    cluster::connect(addresses, Some(&site.cluster.dir().join(format!("credentials/{role}.pem")))).unwrap()
}

fn ticket_of(session: &Client) -> Option<Ticket> {
    session.cookie().split_once('~').map(|(_, ticket)| Ticket(ticket.to_owned()))
}

fn is_denied<T>(result: Result<T, ControlClientError>) -> bool {
    match result {
        Ok(_) => false,
        Err(ControlClientError::Denied { .. }) => true,
        Err(other) => panic!("{other}"),
    }
}

/// Asks the leader directly, so that the API's own checks play no part.
async fn changes_pool(control: &ControlClient, ticket: Option<Ticket>) -> bool {
    let request = ControlRequest::PoolKeepDeleted { name: "default".parse().unwrap(), retention: 60 };
    !is_denied(on_behalf_of("a claimed name".into(), with_ticket(ticket, control.request(request))).await)
}

#[track_caller]
fn assert_told(client: &Client, advice: &str) {
    let reply = client.send("POST /pools", json!({"name": "refused"}));
    assert!(reply.status == 403 && text(&reply.body["error"]["message"]).contains(advice), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_that_the_api_role_reads_or_writes_is_enough() {
    let site = Site::up(&["--osds", "1"]);
    let (api, session) = (connect(&site, Role::Api), site.admin());
    let ticket = ticket_of(&session).expect("a ticket");
    assert!(changes_pool(&api, Some(ticket.clone())).await);
    let audit = site.cli("audit list").to_string();
    assert!(audit.contains("dashboard:") && audit.contains(" for operator\"") && !audit.contains("a claimed name"));
    assert!(![audit, site.cluster.logs()].iter().any(|text| text.contains(&ticket.0) || text.contains(PASSWORD)));

    assert!(!changes_pool(&api, None).await);
    assert!(!changes_pool(&connect(&site, Role::Mds), Some(ticket.clone())).await, "only the API presents tickets");
    assert!(is_denied(with_ticket(Some(ticket.clone()), api.request(ControlRequest::MdsBackup)).await));

    let everything = ControlRequest::RecordsSince { revision: Revision(0), whole_at: Revision(0) };
    for record in api.call::<RecordsDelta>(everything).await.unwrap().records {
        let line = format!("{} {}", record.key, String::from_utf8_lossy(&record.value));
        assert!(!line.contains(&ticket.0));
        assert!(!line.starts_with(ADMINISTRATORS) || !line.contains("argon2"), "{line}");
    }
    let stored = records::one::<TicketRecord>(&api, &ticket.key()).await.unwrap().unwrap();
    let (own_ticket, own_user) = (Ticket::draw().unwrap(), Administrator::new("Default", "own", PASSWORD).unwrap());
    for change in [records::put(&own_ticket.key(), None, &stored.value), records::put(&own_user.key(), None, &own_user)]
    {
        assert!(is_denied(records::change(&api, change.unwrap()).await));
    }
    assert!(!changes_pool(&api, Some(own_ticket)).await);

    let id = text(&session.get("/users?search=operator")["items"][0]["id"]).to_owned();
    let forged = records::all::<SigningKey>(&api, "identity-key/").await.unwrap()[0].value.sign(&Claims {
        user_id: id.clone(),
        scope: Scope::System,
        methods: vec!["password".into()],
        issued_at: Service::now(),
        expires_at: Time(Service::now().0 + 600_000_000),
        audit_id: "forged".into(),
        application_credential_id: None,
    });
    let forger = site.anonymous().with("X-Auth-Token", &forged);
    assert_eq!(forger.get("/session")["role"], "admin");
    assert_told(&forger, "ashlar identity authorize operator");
    assert!(!changes_pool(&api, Some(Ticket(forged))).await);

    forger.ok("POST /users", json!({"name": "own", "password": PASSWORD, "grant": {"role": "admin"}}));
    assert_told(&site.anonymous().sign_in("own"), "ashlar identity authorize own");
    forger.ok(&format!("PUT /users/{id}/password"), json!({"password": OTHER_PASSWORD}));
    for password in [PASSWORD, OTHER_PASSWORD] {
        assert!(api.sign_in("Default", "operator", password).await.unwrap().is_none());
    }
    assert!(!changes_pool(&api, Some(ticket)).await);

    for _ in 0..10 {
        assert!(api.sign_in("Default", "admin", "wrong").await.unwrap().is_none());
    }
    let throttled = api.sign_in("Default", "admin", "wrong").await;
    assert!(matches!(throttled, Err(ControlClientError::Refused(ControlError::Limit(_)))), "{throttled:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_ends_with_its_session_password_or_user_but_not_with_the_leader() {
    let site = Site::up(&["--osds", "1"]);
    let (api, root, operator) = (connect(&site, Role::Api), connect(&site, Role::Admin), site.admin());
    let endings = ["sign-out", "expiry", "command", "password", "openstack", "role", "disable", "delete"];
    for name in endings {
        let created =
            operator.ok("POST /users", json!({"name": name, "password": PASSWORD, "grant": {"role": "admin"}}));
        let (path, session) = (format!("/users/{}", text(&created["id"])), site.anonymous().sign_in(name));
        let ticket = ticket_of(&session).expect("a ticket");
        assert!(changes_pool(&api, Some(ticket.clone())).await, "{name}");
        match name {
            "sign-out" => drop(session.ok("DELETE /session", NONE)),
            "expiry" => {
                let stored = records::one::<TicketRecord>(&root, &ticket.key()).await.unwrap().unwrap();
                assert!(stored.value.expires_at <= unix_now() + 2 * 3600);
                let expired = TicketRecord { expires_at: unix_now(), ..stored.value };
                let change = records::put(&ticket.key(), Some(stored.revision), &expired).unwrap();
                records::change(&root, change).await.unwrap();
                assert_told(&session, "Sign in again");
            }
            "command" => drop(site.cli("identity deauthorize command")),
            "password" => {
                session.ok("PUT /session/password", json!({"current": PASSWORD, "password": OTHER_PASSWORD}));
                assert!(changes_pool(&api, ticket_of(&site.anonymous().sign_in_with(name, OTHER_PASSWORD))).await);
            }
            "openstack" => {
                let body = json!({"user": {"password": OTHER_PASSWORD}});
                site.openstack.expect(0, &format!("PATCH /identity/v3{path}"), &body);
            }
            "role" => {
                let held = &operator.get("/users?search=role")["items"][0]["roles"][0];
                operator.ok(&format!("DELETE /role-assignments/{}", text(&held["id"])), NONE);
            }
            "disable" => drop(operator.ok(&format!("PUT {path}/enabled"), json!({"enabled": false}))),
            _ => drop(operator.ok(&format!("DELETE {path}"), NONE)),
        }
        assert!(!changes_pool(&api, Some(ticket)).await, "{name}");
        let again = api.sign_in("Default", name, PASSWORD).await.unwrap();
        assert_eq!(again.is_some(), matches!(name, "sign-out" | "expiry"), "{name}");
    }

    administrators::revoke(&root, &key("Default", "admin")).await.unwrap();
    let admin_ticket = async || {
        let password = ashlar_api_daemon::openrc::password(&site.cluster.dir().join("openrc")).unwrap().unwrap();
        api.sign_in("Default", "admin", &password).await.unwrap()
    };
    site.cluster.up_again(&[]);
    assert!(admin_ticket().await.is_none(), "`up` authorizes only once");
    site.cli("identity restore-admin");
    assert!(changes_pool(&api, admin_ticket().await).await);

    let _nodes = change_leader(&site);
    assert!(changes_pool(&api, ticket_of(&operator)).await);
}

fn change_leader(site: &Site) -> Daemons {
    let mut nodes = Daemons::default();
    for id in ["2", "3"] {
        let (address, data) = (free_address(), site.cluster.dir().join(format!("node-{id}")));
        let config = site.cluster.ok(&["mds", "add", id, &address, "--data-dir", data.to_str().unwrap()]);
        std::fs::write(data.with_extension("toml"), config).unwrap();
        nodes.start(id, site.cluster.command(&["mds", "--config"]).arg(data.with_extension("toml")));
    }
    wait_until("three voters", Duration::from_secs(90), || {
        let list = site.cluster.ok(&["mds", "list"]);
        if list.contains("3 voters") { Ok(()) } else { Err(list) }
    });
    site.cluster.ok(&["mds", "transfer-leader", "2"]);
    nodes
}
