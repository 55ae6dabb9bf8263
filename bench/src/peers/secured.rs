//! A group with everything on: TLS for clients and members, access control and a bucket.

use skua_interop::{S3Server, skua, wait_until};

use crate::generator;
use crate::setup::{READY_TIMEOUT, kept};

const ADMIN: &str = "admin";
/// An ordinary user, because a broker checks no rules for an administrator.
const USER: &str = "producer";
const PASSWORD: &str = "password-of-the-benchmark";

/// The name server asks the members to check signatures, and they accept only TLS.
pub(crate) const NAMESRV_SETTING: &str = "tls.enable=true";

/// The configuration lines of a member. It makes its own certificate.
pub(crate) fn settings(bucket: &S3Server) -> &'static str {
    kept(format!(
        r#"tls.server.mode=enforcing
haTlsEnable=true
authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={{"username":"{ADMIN}","password":"{PASSWORD}"}}
innerClientAuthenticationCredentials={{"accessKey":"broker","secretKey":"{PASSWORD}-2"}}
tieredStoreUrl={}"#,
        bucket.url(S3Server::BUCKET)
    ))
}

/// Creates the user that sends, and its rule.
pub(crate) fn add_user(namesrv: &str) {
    let user = format!("createUser -u {USER} -p {PASSWORD}");
    let rule = format!("createAcl -s User:{USER} -r Topic:* -a Create,Update,Pub -d Allow");
    for words in [user, rule] {
        let mut command = skua();
        command.arg("mqadmin").args(words.split(' ')).args(["-n", namesrv, "-c", "DefaultCluster"]);
        command.envs([("SKUA_ACCESS_KEY", ADMIN), ("SKUA_SECRET_KEY", PASSWORD)]);
        command.env("JAVA_OPT", "-Dtls.enable=true");
        // The command fails until the group has a leader.
        wait_until(&words, READY_TIMEOUT, || command.output().ok()?.status.success().then_some(()));
    }
}

/// The options of `skua bench produce` for TLS and the user. Equal bodies would be compressed to almost
/// nothing before they go to the bucket.
pub(crate) fn client_options() -> [String; 6] {
    ["--tls", "--access-key", USER, "--secret-key", PASSWORD, "--bodies=256"].map(str::to_owned)
}

/// Returns true if the broker stores a message of the user.
pub(crate) fn send(broker: &str) -> bool {
    let target = ["--broker", broker, "--count", "1", "--warm-up", "0"];
    let output = generator::bench("produce", &target, "first").args(client_options()).output();
    let output = output.expect("the skua binary runs");
    // An older generator would fail until the time limit, without a reason.
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!errors.contains("unexpected argument"), "the generator is too old: {errors}");
    output.status.success()
}
