//! `skua support-bundle`: one archive for somebody who helps with a problem. A part that cannot be
//! collected is named in `missing.txt`, because the archive matters most when servers are down.

use std::ffi::OsStr;
use std::fs::FileType;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, anyhow};
use flate2::Compression;
use flate2::write::GzEncoder;
use skua_admin::doctor::support::{self, file_name, without_secrets};
use skua_cluster::client::{CALL_TIMEOUT, NameServerArgs};
use skua_config::{Properties, REDACTED_TEXT, is_secret};

use crate::context;

/// The places of the Debian package.
const PACKAGE_CONFIG: &str = "/etc/skua/broker.conf";
const PACKAGE_LOGS: &str = "/var/log/skua";
/// Bytes that are taken from the end of each log file.
const LOG_LEN_MAX: u64 = 8 << 20;
/// Files with the output of other commands.
const COMMANDS: [(&str, &[&str]); 5] = [
    ("doctor.txt", &["doctor"]),
    ("cluster.txt", &["mqadmin", "clusterList"]),
    ("topics.txt", &["topic", "list", "--all"]),
    ("groups.txt", &["group", "list"]),
    ("changes.txt", &["changes", "--limit", "1000"]),
];
const SYSTEM_FILES: [&str; 5] =
    ["/etc/os-release", "/proc/version", "/proc/meminfo", "/proc/loadavg", "/proc/diskstats"];

#[derive(clap::Args)]
pub(crate) struct SupportBundleArgs {
    #[command(flatten)]
    namesrv: NameServerArgs,
    /// The archive; it must not exist [default: skua-support-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The configuration of a broker on this machine [default: /etc/skua/broker.conf]
    #[arg(short, long = "configFile", value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data folder of a broker on this machine [default: that of the configuration]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// A log file, or a folder with files named *.log in it or one level deeper; can be repeated
    #[arg(long, value_name = "PATH", env = "SKUA_LOG_FILE", default_value = PACKAGE_LOGS)]
    logs: Vec<PathBuf>,
}

struct SupportBundle {
    archive: tar::Builder<GzEncoder<std::fs::File>>,
    folder: String,
    missing: String,
}

impl SupportBundle {
    fn add(&mut self, name: &str, content: anyhow::Result<String>) -> anyhow::Result<()> {
        let content = match content {
            Ok(content) => content,
            Err(why) => {
                self.missing += &scrubbed(&format!("{name}: {why:#}"));
                return Ok(());
            }
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(crate::clock::now().0.unsigned_abs() / 1000);
        let path = format!("{}/{name}", self.folder);
        self.archive
            .append_data(&mut header, path, content.as_bytes())
            .context("cannot write the archive")
    }

    /// Adds the output of `skua`, even if it is incomplete.
    fn add_output(&mut self, name: &str, args: &[&OsStr]) -> anyhow::Result<()> {
        let output =
            match std::env::current_exe().and_then(|own| Command::new(own).args(args).output()) {
                Ok(output) => output,
                Err(cause) => return self.add(name, Err(anyhow!("cannot start skua: {cause}"))),
            };
        if !output.status.success() && !output.stderr.is_empty() {
            self.add(name, Err(anyhow!("{}", String::from_utf8_lossy(&output.stderr))))?;
        }
        if output.stdout.is_empty() {
            Ok(())
        } else {
            self.add(name, Ok(String::from_utf8_lossy(&output.stdout).into_owned()))
        }
    }

    fn add_cluster(&mut self, name_servers: &str) -> anyhow::Result<()> {
        let mut to = vec!["-n", name_servers];
        to.extend(context::active().into_iter().flat_map(|(name, _)| ["--context", name.as_str()]));
        for (name, args) in COMMANDS {
            self.add_output(name, &args.iter().chain(&to).map(OsStr::new).collect::<Vec<_>>())?;
        }
        let files = async { anyhow::Ok(support::files(name_servers, CALL_TIMEOUT).await) };
        for (name, content) in skua_admin::block_on(files)? {
            self.add(&name, content.map_err(Into::into))?;
        }
        Ok(())
    }

    fn add_machine(&mut self, args: &SupportBundleArgs) -> anyhow::Result<()> {
        let mut system = format!("skua {}\n", env!("CARGO_PKG_VERSION"));
        for path in SYSTEM_FILES {
            system += &format!("\n# {path}\n{}", std::fs::read_to_string(path).unwrap_or_default());
        }
        self.add("machine/system.txt", Ok(system))?;

        let packaged = Some(Path::new(PACKAGE_CONFIG)).filter(|path| path.exists());
        let config = args.config.as_deref().or(packaged.filter(|_| args.data.is_none()));
        let mut inspect = ["store", "inspect"].map(OsStr::new).to_vec();
        inspect.extend(args.data.iter().map(|dir| dir.as_os_str()));
        if let Some(path) = config {
            self.add("machine/broker.conf", settings(path).context(path.display().to_string()))?;
            inspect.extend([OsStr::new("-c"), path.as_os_str()]);
        }
        if config.is_some() || args.data.is_some() {
            self.add_output("machine/store.txt", &inspect)?
        } else {
            self.add("machine/store.txt", Err(anyhow!("name a store with --data or -c")))?
        }
        for (number, path) in args.logs.iter().flat_map(|path| log_files(path)).enumerate() {
            // All logs of a playground have the same name, so the folder tells them apart.
            let parts = [path.parent().and_then(Path::file_name), path.file_name()];
            let name = Vec::from_iter(parts.into_iter().flatten().map(OsStr::to_string_lossy));
            let name = file_name(&name.join("-"));
            let log = if path.is_dir() {
                Err(anyhow!("the folder has no file named *.log"))
            } else {
                log_end(&path).map_err(Into::into)
            };
            let log = log.context(format!("--logs {}", path.display()));
            self.add(&format!("machine/logs/{number}-{name}"), log)?;
        }
        Ok(())
    }
}

pub(crate) fn run(args: &SupportBundleArgs) -> anyhow::Result<()> {
    let folder = format!("skua-support-{}", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    let path = args.output.clone().unwrap_or_else(|| format!("{folder}.tar.gz").into());
    let shown = path.display();
    let file = context::create_private(&path).with_context(|| format!("cannot create {shown}"))?;
    let archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let mut bundle = SupportBundle { archive, folder, missing: String::new() };
    bundle.add_cluster(args.namesrv.as_str())?;
    bundle.add_machine(args)?;
    let missing = std::mem::take(&mut bundle.missing);
    bundle.add("missing.txt", Ok(missing.clone()))?;
    bundle.archive.into_inner()?.finish().with_context(|| format!("cannot write {shown}"))?;
    let mut text: String = missing.lines().map(|line| format!("Missing: {line}\n")).collect();
    text +=
        &format!("Wrote {shown}. It has names and addresses, so look at it before you send it.\n");
    skua_admin::say(&text);
    Ok(())
}

/// Comments are left out, because old passwords are often kept there.
fn settings(path: &Path) -> std::io::Result<String> {
    let properties = Properties::parse(&std::fs::read(path)?, "");
    Ok(without_secrets(properties.iter().map(|of| (of.key.clone(), of.value.clone())).collect()))
}

/// The current and the previous logs in a folder and in its subfolders, as a playground has them;
/// else `path` itself.
fn log_files(path: &Path) -> Vec<PathBuf> {
    // A link in a server's folder must not make root read another file.
    let entries = |folder: &Path, wanted: fn(&FileType) -> bool| {
        let listed = std::fs::read_dir(folder).into_iter().flatten().flatten();
        let listed = listed.filter(|entry| entry.file_type().is_ok_and(|kind| wanted(&kind)));
        Vec::from_iter(listed.map(|entry| entry.path()))
    };
    let folders = entries(path, FileType::is_dir).into_iter().chain([path.to_owned()]);
    let mut logs = Vec::from_iter(folders.flat_map(|folder| entries(&folder, FileType::is_file)));
    logs.retain(|path| [".log", ".log.1"].iter().any(|end| path.to_string_lossy().ends_with(end)));
    logs.sort();
    if logs.is_empty() { vec![path.to_owned()] } else { logs }
}

fn log_end(path: &Path) -> std::io::Result<String> {
    let (mut file, mut bytes) = (std::fs::File::open(path)?, Vec::new());
    let start = file.metadata()?.len().saturating_sub(LOG_LEN_MAX);
    if start > 0 {
        file.seek(SeekFrom::Start(start))?;
    }
    file.take(LOG_LEN_MAX).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    // Half a line could be a secret without its name.
    Ok(scrubbed(if start > 0 { text.split_once('\n').unwrap_or_default().1 } else { &text }))
}

/// Ends each line after the first word that may name a secret.
fn scrubbed(text: &str) -> String {
    let mut clean = String::new();
    for line in text.lines() {
        let is_suspect = is_secret(line);
        for word in line.split_inclusive(|letter: char| !letter.is_alphanumeric()) {
            clean += word;
            if is_suspect && is_secret(word) {
                clean += REDACTED_TEXT;
                break;
            }
        }
        clean.push('\n');
    }
    clean
}
