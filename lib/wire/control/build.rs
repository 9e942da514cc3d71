//! Generates messages and gRPC stubs. protox reads the .proto files, so no `protoc` is needed where Ashlar is built.

use prost::Message as _;
use std::{env, error::Error, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=src/release_0_4/requests.proto");
    let mut descriptors = protox::compile(["control.proto"], ["proto", "src"])?;
    tonic_prost_build::configure().bytes(".ashlar.control.v1.WatchItem").compile_fds(descriptors.clone())?;
    // The golden file holds what is on the network, not how the file is commented.
    for file in &mut descriptors.file {
        file.source_code_info = None;
    }
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptor.bin"), descriptors.encode_to_vec())?;
    Ok(())
}
