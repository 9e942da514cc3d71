//! The host's side of NVMe/TCP, for tests and measurements. It shares no code with the target.

mod command;
mod queue;

pub use command::Command;
pub use queue::{Completion, Queue};

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A queue on a blocking socket.
#[derive(Debug)]
pub struct Connection {
    pub queue: Queue,
    socket: TcpStream,
    buffer: Vec<u8>,
}

impl Connection {
    pub fn open(address: &str, has_digests: bool) -> io::Result<Connection> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        Ok(Connection { queue: Queue::new(has_digests), socket, buffer: vec![0; 256 << 10] })
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.socket.write_all(self.queue.output.drain(..).as_slice())
    }

    /// Sends what is queued, and returns the next completion.
    pub fn wait(&mut self) -> io::Result<Completion> {
        loop {
            self.flush()?;
            if let Some(completion) = self.queue.completions.pop_front() {
                return Ok(completion);
            }
            match self.socket.read(&mut self.buffer)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                len => self.queue.receive(&self.buffer[..len]),
            }
        }
    }

    /// Runs one command. The completions of others stay in the queue.
    pub fn run(&mut self, command: Command) -> io::Result<Completion> {
        let (id, mut others) = (self.queue.send(command), Vec::new());
        loop {
            let completion = self.wait()?;
            if completion.id == id {
                self.queue.completions.extend(others);
                return Ok(completion);
            }
            others.push(completion);
        }
    }

    pub fn succeed(&mut self, command: Command) -> io::Result<Completion> {
        self.run(command)?.succeeded()
    }
}

/// An enabled controller with one I/O queue, an outstanding event request, and no keep-alive timer.
#[derive(Debug)]
pub struct Controller {
    pub id: u16,
    pub admin: Connection,
    pub io: Connection,
}

impl Controller {
    pub fn connect(address: &str, subsystem: &str, host: &str, has_digests: bool) -> io::Result<Controller> {
        let mut admin = Connection::open(address, has_digests)?;
        let id = admin.succeed(Command::connect(subsystem, host, 0, u16::MAX))?.result as u16;
        for command in [Command::enable(), Command::ana_log(), Command::enable_events()] {
            admin.succeed(command)?;
        }
        admin.queue.send(Command::event_request());
        admin.flush()?;
        let mut io = Connection::open(address, has_digests)?;
        io.succeed(Command::connect(subsystem, host, 1, id))?;
        Ok(Controller { id, admin, io })
    }

    /// Waits for an event, requests the next one, and returns the id of the event's log page.
    pub fn answer_event(&mut self) -> io::Result<u8> {
        let event = self.admin.wait()?.succeeded()?;
        self.admin.queue.send(Command::event_request());
        self.admin.flush()?;
        Ok((event.result >> 16) as u8)
    }
}
