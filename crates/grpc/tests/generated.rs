//! `src/proto/` is what `proto/service.proto` gives; `UPDATE=1` writes it again.

use std::path::{Path, PathBuf};

use prost::Message as _;

/// Fails if a committed file differs from what was generated, or writes it.
fn compare(made: &[u8], path: &Path) {
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, made).expect("the file can be written");
    }
    let committed = std::fs::read(path).unwrap_or_default();
    let path = path.display();
    assert!(committed == made, "{path} is not up to date: UPDATE=1 cargo test -p skua-grpc");
}

#[test]
fn the_committed_code_is_that_of_the_proto_file() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let descriptors =
        protox::compile(["service.proto"], [root.join("proto")]).expect("the file is well-formed");
    let folder = tempfile::tempdir().expect("a folder");
    tonic_prost_build::configure()
        .build_client(false)
        .build_server(false)
        .build_transport(false)
        .bytes(".")
        .out_dir(folder.path())
        .compile_fds(descriptors.clone())
        .expect("code can be generated");
    let made = std::fs::read(folder.path().join("apache.rocketmq.v2.rs")).expect("was written");
    compare(&made, &root.join("src/proto/generated.rs"));
    compare(&descriptors.encode_to_vec(), &root.join("src/proto/descriptors.bin"));
}
