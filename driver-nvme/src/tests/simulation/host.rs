//! A multipath host with one command at a time. Like Linux, it gives up a whole controller after a timeout, and repeats
//! the command on another path at once.

use super::gateway::{Gateway, Wire};
use super::{FAULTY_STEPS, Plant, World};
use crate::tests::NQN;
use ashlar_memory_disk::nvme::{Command, Completion};
use std::rc::Rc;

/// The first and the last lead to the same gateway.
pub const PATHS: usize = 3;

pub fn name(host: usize, path: usize) -> String {
    format!("nqn.host-{host}-{path}")
}

struct Path {
    name: String,
    admin: Wire,
    io: Option<Wire>,
    controller: u16,
    event_request: u16,
    is_live: bool,
    is_optimized: bool,
}

#[derive(Default)]
pub struct Host {
    index: usize,
    paths: [Option<Path>; PATHS],
    abandoned: Vec<Path>,
    stamp: u64,
    /// The reservation commands that are left, the next one last.
    script: Vec<Command>,
    /// The command's path and deadline, and whether it is a write.
    outstanding: Option<(usize, u64, bool)>,
}

impl Host {
    pub fn new(index: usize) -> Host {
        Host { index, stamp: 1, ..Host::default() }
    }

    pub fn reserve(&mut self) {
        self.script = vec![Command::acquire(1, 1), Command::register(1)];
    }

    pub fn step(&mut self, world: &mut World, gateways: &mut [Gateway; 2]) -> Result<(), String> {
        for index in 0..PATHS {
            let gateway = &mut gateways[index % 2];
            let Some(path) = &mut self.paths[index] else {
                let alias = if world.plant == Some(Plant::SeveralActive) { index } else { 0 };
                self.paths[index] = world.chance(50).then(|| Path::connect(name(self.index, alias), gateway));
                continue;
            };
            let has_timed_out = self.outstanding.is_some_and(|(at, deadline, _)| at == index && world.now > deadline);
            if has_timed_out || path.io.iter().chain([&path.admin]).any(|wire| Rc::strong_count(wire) == 1) {
                let path = self.paths[index].take();
                self.abandoned.extend(path.filter(|path| path.is_live && world.plant == Some(Plant::NoProof)));
                self.outstanding.take_if(|(at, ..)| *at == index);
            } else if let Some(completion) = path.step(gateway) {
                self.on_completion(completion, world)?;
            }
        }
        self.abandoned.iter_mut().for_each(|path| drop(path.step(&mut gateways[0])));
        if self.outstanding.is_none() {
            self.send(world);
        }
        Ok(())
    }

    fn send(&mut self, world: &mut World) {
        let ignores_ana = world.fault(10);
        let live = self
            .paths
            .iter()
            .enumerate()
            .filter_map(|(index, path)| Some((index, path.as_ref().filter(|it| it.is_live)?)));
        let Some((index, path)) = live.max_by_key(|(_, it)| (it.is_optimized || ignores_ana, world.dice.roll())) else {
            return;
        };
        let write = || Command::write(self.index as u64, &self.stamp.to_be_bytes().repeat(64));
        let mut queue = path.io.as_ref().expect("a live path").borrow_mut();
        queue.capsule_bytes = if world.chance(4) { 0 } else { 512 };
        queue.send(self.script.last().cloned().unwrap_or_else(write));
        let timeout = if world.now < FAULTY_STEPS { world.dice.below(150) } else { FAULTY_STEPS * 100 };
        self.outstanding = Some((index, world.now + timeout, self.script.is_empty()));
    }

    fn on_completion(&mut self, completion: Completion, world: &mut World) -> Result<(), String> {
        let (.., is_write) = self.outstanding.take().expect("a command is outstanding");
        match completion.status {
            0 if is_write && world.cluster.blocks[self.index] != self.stamp => return Err("a write was lost".into()),
            0 if is_write => self.stamp += 1,
            0 => {
                self.script.pop();
                world.cluster.is_second_host_fenced = self.script.is_empty();
            }
            0x83 if self.index == 1 && world.cluster.reservations.kind.is_some() => {}
            _ if completion.may_retry => {}
            status => return Err(format!("a command failed with status {status:#x}")),
        }
        Ok(())
    }
}

impl Path {
    fn connect(name: String, gateway: &mut Gateway) -> Path {
        let admin = gateway.accept();
        admin.borrow_mut().send(Command::connect(NQN, &name, 0, u16::MAX));
        Path { name, admin, io: None, controller: 0, event_request: 0, is_live: false, is_optimized: false }
    }

    /// Sets the controller up and follows its events. Returns the completion of an I/O command.
    fn step(&mut self, gateway: &mut Gateway) -> Option<Completion> {
        let mut admin = self.admin.borrow_mut();
        while let Some(Completion { id, result, data, .. }) = admin.completions.pop_front() {
            if id == 1 {
                self.controller = result as u16;
                admin.send(Command::enable());
            } else if id == 2 {
                let io = self.io.insert(gateway.accept());
                io.borrow_mut().send(Command::connect(NQN, &self.name, 1, self.controller));
                admin.send(Command::enable_events());
            } else if id == 3 || id == self.event_request {
                self.event_request = admin.send(Command::event_request());
                admin.send(Command::ana_log());
            } else {
                self.is_optimized = data[32] == 1;
            }
        }
        let completion = self.io.as_ref()?.borrow_mut().completions.pop_front()?;
        std::mem::replace(&mut self.is_live, true).then_some(completion)
    }
}
