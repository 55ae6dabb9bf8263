use std::cell::RefCell;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Instant;
use std::{panic, thread};

use tempfile::TempDir;

/// The number of lines of each log that are printed when a test fails.
const TAIL_LINES: usize = 40;

/// The folder of one test, removed at its end. If the test fails, the folder is kept and the end of
/// every log file in it is printed.
#[derive(Debug)]
pub struct Scene {
    dir: Option<TempDir>,
    began: Instant,
}

impl Scene {
    #[expect(clippy::new_without_default, reason = "makes a folder: not a default value")]
    pub fn new() -> Self {
        note_panics();
        let dir = tempfile::Builder::new().prefix("skua-interop-").tempdir();
        Self { dir: Some(dir.expect("a temporary folder")), began: Instant::now() }
    }

    pub fn path(&self) -> &Path {
        self.dir.as_ref().expect("taken only when dropped").path()
    }

    /// A folder with this name inside, created if it is missing.
    pub fn folder(&self, name: &str) -> PathBuf {
        let folder = self.path().join(name);
        fs::create_dir_all(&folder).expect("a folder in the scene");
        folder
    }

    /// A `clusterKeyFile` with one key.
    pub fn cluster_key_file(&self) -> PathBuf {
        cluster_key_in(self.path())
    }

    /// An unused path with this name inside, with a number if the name is taken.
    pub fn unused(&self, name: &str) -> PathBuf {
        let candidates = (0..).map(|n| match n {
            0 => self.path().join(name),
            n => self.path().join(format!("{name}.{n}")),
        });
        candidates.into_iter().find(|p| !p.exists()).expect("the numbers do not end")
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        note_time(self.began);
        if thread::panicking()
            && let Some(dir) = self.dir.take()
        {
            let dir = dir.keep();
            show_logs(&dir);
            eprintln!("kept: {}", dir.display());
            // The panic message is repeated, because a shortened output loses its beginning first.
            PANIC.with_borrow(|message| eprintln!("{message}"));
        }
    }
}

/// `./test` lists the slowest tests from the file `SKUA_TIMES`. Rust names a test's thread after it.
fn note_time(began: Instant) {
    let test = thread::current();
    if let (Some(path), Some(name)) = (std::env::var_os("SKUA_TIMES"), test.name()) {
        let line = format!("{} {name}\n", began.elapsed().as_secs());
        // One write, because tests run at the same time. A missing line is no reason to fail.
        let file = fs::File::options().create(true).append(true).open(path);
        let _ = file.and_then(|mut file| file.write_all(line.as_bytes()));
    }
}

thread_local! {
    /// Message and place of this thread's last panic.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

fn note_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANIC.with_borrow_mut(|message| *message = info.to_string());
            before(info);
        }));
    });
}

fn show_logs(dir: &Path) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    let mut paths: Vec<_> = entries.flatten().map(|e| e.path()).collect();
    paths.sort();
    for path in paths {
        if path.is_dir() && path.file_name().is_some_and(|n| n != "store") {
            show_logs(&path);
        } else if path.extension().is_some_and(|e| e == "log") {
            let text = fs::read(&path).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            let lines: Vec<_> = text.lines().collect();
            eprintln!("---- {} ({} lines)", path.display(), lines.len());
            for line in &lines[lines.len().saturating_sub(TAIL_LINES)..] {
                eprintln!("{line}");
            }
        }
    }
}

fn cluster_key_in(folder: &Path) -> PathBuf {
    let file = folder.join("cluster.key");
    if !file.exists() {
        std::fs::write(&file, format!("1 {:B<42}A=\n", "")).expect("a file");
    }
    file
}

/// The line that lets a broker with these settings share its users, if it has both accounts. `dir` is
/// its folder in a scene.
pub fn cluster_key_line(dir: &Path, settings: &str) -> String {
    let accounts = ["initAuthenticationUser", "innerClientAuthenticationCredentials"];
    let scene = dir.parent().filter(|_| accounts.iter().all(|key| settings.contains(key)));
    scene.map(|it| format!("clusterKeyFile={}\n", cluster_key_in(it).display())).unwrap_or_default()
}
