//! Attacks on running servers. They are Python scripts in `interop/attacks`. The first lines of
//! each script describe the attack, and `docs/inside/attacks.md` describes the result.

use std::path::Path;
use std::process::Command;

use skua_interop::skua_binary;

#[test]
fn the_server_stands_every_attack() {
    let runner = Path::new(env!("CARGO_MANIFEST_DIR")).join("attacks/run");
    // Other tests run at the same time.
    let mut command = Command::new(runner);
    let ran = command.env("SKUA", skua_binary()).env("JOBS", "2").output().expect("Python 3");
    let said = String::from_utf8_lossy(&ran.stdout);
    println!("{said}{}", String::from_utf8_lossy(&ran.stderr));
    assert!(ran.status.success(), "the server fell to an attack, see above");
}
