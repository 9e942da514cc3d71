//! The NBD server over devices in memory, and the client against a scripted server.

mod client;
mod clients;
mod hostile;
mod model;
mod server;
mod support;
