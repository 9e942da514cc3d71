//! Tests of the server over sockets, and the simulation of its fence. Statuses are the specification's numbers.

mod commands;
mod controllers;
mod malformed;
mod memory;
mod reservations;
mod simulation;

use crate::Server;
use ashlar_memory_disk::Completing;
use ashlar_memory_disk::nvme::{Command, Connection, Controller};
use ashlar_types::nvme::HostKeys;
use memory::{Memory, NQN};
use std::sync::Arc;
use tokio::runtime::{Builder, Runtime};

struct Target {
    memory: Arc<Memory>,
    server: Server,
    runtime: Runtime,
}

impl Target {
    fn new() -> Target {
        Target::completing(Completing::Later { seed: 1 })
    }

    fn completing(completing: Completing) -> Target {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (memory, server) = runtime.block_on(Memory::serve("127.0.0.1:0", HostKeys::default(), completing));
        Target { memory, server, runtime }
    }

    fn open(&self) -> Connection {
        Connection::open(&self.memory.address.to_string(), false).unwrap()
    }

    fn connect(&self, host: &str) -> Controller {
        self.connect_with(host, false)
    }

    fn connect_with(&self, host: &str, has_digests: bool) -> Controller {
        Controller::connect(&self.memory.address.to_string(), NQN, host, has_digests).unwrap()
    }
}

fn status(connection: &mut Connection, command: Command) -> u16 {
    connection.run(command).unwrap().status
}

/// A timeout is another error, so it does not pass for a close.
#[track_caller]
fn assert_closed(connection: &mut Connection) {
    assert_eq!(connection.wait().unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
}
