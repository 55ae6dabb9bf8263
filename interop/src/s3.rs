//! A real S3 server: MinIO with one folder.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::process::{self, Process};
use crate::{Scene, files, ports, unavailable, wait_until};

const ACCESS_KEY: &str = "skua-tests";
const SECRET_KEY: &str = "skua-tests-secret";

/// The certificate of a server with TLS, below the folder of its scene.
const CERTIFICATE: &str = "s3/certs/public.crt";

/// Gives a command the credentials of the scene's [`S3Server`], and makes it trust that server. `dir` is
/// a folder in the scene.
pub(crate) fn give_access(command: &mut Command, dir: &Path) {
    command.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
    let certificate = dir.join("..").join(CERTIFICATE);
    if certificate.exists() {
        command.env("SSL_CERT_FILE", certificate);
    }
}

/// A running S3 server, which is killed when the value is dropped.
#[derive(Debug)]
pub struct S3Server {
    /// [`Process::freeze`] makes the server hang, and [`Process::thaw`] ends that.
    pub process: Process,
    endpoint: String,
    store: PathBuf,
}

impl S3Server {
    /// The only bucket that exists.
    pub const BUCKET: &str = "messages";

    /// Starts the server, and waits until it accepts objects. `scheme` is `http` or `https`.
    pub fn start(scene: &Scene, scheme: &str) -> Self {
        let program = files::minio().unwrap_or_else(|| unavailable("MinIO (`./test s3_server`)"));
        let dir = scene.folder("s3");
        // MinIO takes each folder that it finds at its start for a bucket.
        scene.folder(&format!("s3/store/{}", Self::BUCKET));
        let certs = scene.folder("s3/certs");
        if scheme == "https" {
            let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a key");
            fs::write(certs.join("public.crt"), own.cert.pem()).expect("a file in the scene");
            fs::write(certs.join("private.key"), own.signing_key.serialize_pem()).expect("a file");
        }
        let addr = format!("127.0.0.1:{}", ports::free());
        let mut command = process::command(program);
        command
            .args(["server", "--certs-dir", "certs", "--address", &addr, "store"])
            .current_dir(&dir);
        command.env("HOME", &dir).envs([
            ("MINIO_ROOT_USER", ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ("MINIO_BROWSER", "off"),
            ("MINIO_UPDATE", "off"),
            // Otherwise a server that was frozen can conclude that its disk hangs.
            ("_MINIO_DRIVE_ACTIVE_MONITORING", "off"),
        ]);
        let mut process = Process::start(&mut command, dir.join("minio.log"));
        let endpoint = format!("{scheme}://{addr}");
        // The page `ready` answers before the server accepts objects, but the address is printed later.
        wait_until("the S3 server", Duration::from_secs(120), || {
            process.assert_alive();
            process.output().contains(&format!("API: {endpoint}")).then_some(())
        });
        Self { process, endpoint, store: dir.join("store") }
    }

    /// The bytes of the bucket's files. They include a little metadata for each object.
    pub fn stored_bytes(&self) -> u64 {
        fn bytes_in(dir: &Path) -> u64 {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            let found = entries.filter_map(|it| Some((it.path(), it.metadata().ok()?)));
            found.map(|(path, it)| if it.is_dir() { bytes_in(&path) } else { it.len() }).sum()
        }
        bytes_in(&self.store.join(Self::BUCKET))
    }

    /// The value of `tieredStoreUrl` for this bucket.
    pub fn url(&self, bucket: &str) -> String {
        format!("s3://{bucket}/skua?endpoint={}&region=us-east-1", self.endpoint)
    }
}
