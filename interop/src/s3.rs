//! A real S3 server: MinIO with one folder.

use std::time::Duration;

use crate::process::{self, Process};
use crate::{Scene, files, ports, unavailable, wait_until, wire};

const ACCESS_KEY: &str = "skua-tests";
const SECRET_KEY: &str = "skua-tests-secret";

/// The variables that give access to an [`S3Server`]. Every Skua broker of the harness has them.
pub(crate) const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)];

/// A running S3 server, which is killed when the value is dropped.
#[derive(Debug)]
pub struct S3Server {
    /// [`Process::freeze`] makes the server hang, and [`Process::thaw`] ends that.
    pub process: Process,
    addr: String,
}

impl S3Server {
    /// The only bucket that exists.
    pub const BUCKET: &str = "messages";

    /// Starts the server, and waits until it accepts objects.
    pub fn start(scene: &Scene) -> Self {
        let program = files::minio().unwrap_or_else(|| unavailable("MinIO (`./test s3_server`)"));
        let dir = scene.folder("s3");
        // MinIO takes each folder that it finds at its start for a bucket.
        scene.folder(&format!("s3/store/{}", Self::BUCKET));
        let addr = format!("127.0.0.1:{}", ports::free());
        let mut command = process::command(program);
        command.args(["server", "--quiet", "--address", &addr, "store"]).current_dir(&dir);
        command.env("HOME", &dir).envs([
            ("MINIO_ROOT_USER", ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ("MINIO_BROWSER", "off"),
            ("MINIO_UPDATE", "off"),
            // Otherwise a server that was frozen can conclude that its disk hangs.
            ("_MINIO_DRIVE_ACTIVE_MONITORING", "off"),
        ]);
        let mut process = Process::start(&mut command, dir.join("minio.log"));
        // The page `ready` answers before the server accepts objects.
        wait_until("the S3 server", Duration::from_secs(120), || {
            process.assert_alive();
            let page = wire::http_within(Duration::from_secs(5), &addr, "/minio/health/cluster")?;
            (page.0 == 200).then_some(())
        });
        Self { process, addr }
    }

    /// The value of `tieredStoreUrl` for this bucket.
    pub fn url(&self, bucket: &str) -> String {
        format!("s3://{bucket}/skua?endpoint=http://{}&region=us-east-1", self.addr)
    }
}
