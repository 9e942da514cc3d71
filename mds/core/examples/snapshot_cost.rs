//! Measures the size of a metadata snapshot with a million volumes, and the time to encode and decode it.

use ashlar_mds_core::state::{ClusterState, Command};
use ashlar_types::control::{AttachMode, ControlRequest, Provision};
use ashlar_types::{BootId, ClusterId, Name, OsdId, Revision};

const VOLUMES: u32 = 1_000_000;
const POOLS: u32 = 50;

fn main() {
    let mut state = ClusterState::new(ClusterId(7));
    let (osd, boot, address) = (OsdId(1), BootId(0x1122_3344_5566_7788), "host:7000".into());
    apply(&mut state, ControlRequest::OsdCreate { host: "host".into() });
    apply(&mut state, ControlRequest::OsdRegister { osd, boot, address, host: "host".into(), capacity: 1 << 50 });
    for pool in 0..POOLS {
        apply(&mut state, ControlRequest::pool_create(name("pool", pool), 1, None, None));
    }
    for number in 0..VOLUMES {
        let (name, pool) = (name("volume", number), Some(name("pool", number % POOLS)));
        apply(
            &mut state,
            ControlRequest::VolumeCreate { name, size: 10 << 30, pool, provision: Provision::Thin, wipe_freed: false },
        );
    }
    measure("new volumes", &state);

    for volume in (0..VOLUMES).step_by(7).map(|number| name("volume", number)) {
        let (disk, gateway, mode) = (|| volume.clone().into(), || "gateway-1".to_owned(), AttachMode::Exclusive);
        apply(
            &mut state,
            ControlRequest::Attach { name: disk(), gateway: gateway(), mode, read_only: false, policy: Box::default() },
        );
        apply(&mut state, ControlRequest::OpenAttachment { name: disk(), gateway: gateway(), boot });
        apply(
            &mut state,
            ControlRequest::SnapshotCreate { volume, name: name("daily", 1), taken_at: 1 << 31, thin: false },
        );
        for barrier in state.view_since(Revision(u64::MAX)).barriers {
            apply(&mut state, ControlRequest::BarrierPassed { barrier: barrier.id, pgs: barrier.pgs });
        }
    }
    measure("every seventh attached and snapshotted", &state);
}

fn name(prefix: &str, number: u32) -> Name {
    Name::new(&format!("{prefix}-{number}")).expect("a valid name")
}

fn apply(state: &mut ClusterState, request: ControlRequest) {
    state.apply(state.applied() + 1, Command::Request(request)).expect("accepted");
}

fn measure(case: &str, state: &ClusterState) {
    let bytes = state.encode();
    let encode = best_of_three(|| state.encode());
    let decode = best_of_three(|| ClusterState::decode(&bytes).expect("readable"));
    println!("{case}: {:.1} MiB, encode {encode:.2} s, decode {decode:.2} s", bytes.len() as f64 / f64::from(1 << 20));
}

#[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a measurement needs a clock")]
fn best_of_three<T>(work: impl Fn() -> T) -> f64 {
    let time = |_| {
        let start = std::time::Instant::now();
        let _result = std::hint::black_box(work());
        start.elapsed().as_secs_f64()
    };
    (0..3).map(time).fold(f64::MAX, f64::min)
}
