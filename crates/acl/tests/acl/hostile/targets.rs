//! Fuzz targets for files, rules and requests. Each function accepts any bytes and panics only if
//! the code under test has a fault. `cargo test` runs them with mutations, and cargo-fuzz runs them
//! from `/fuzz`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::BytesMut;
use skua_acl::plain::{AddressPattern, PlainAcl};
use skua_acl::{
    ACCESS_KEY, AclTable, AuthError, Authorizer, AuthorizerOptions, Credentials, IpNetwork,
    RequestOrigin, Resource, ResourceType, SIGNATURE_FIELD, User, UserType,
};
use skua_protocol::body::AclInfo;
use skua_protocol::header::ExtFields;
use skua_protocol::{Command, Millis, RequestCode, frame, json};

/// A name and its target.
pub type Target = (&'static str, fn(&[u8]));

pub const TARGETS: &[Target] = &[
    ("acl_file", file),
    ("acl_rules", rules),
    ("acl_book", acl_table),
    ("acl_pattern", pattern),
    ("acl_request", request),
];

pub const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));
pub const NOW: Millis = Millis(1_700_000_000_000);

/// The decision of `authorizer` about a new request from `from`.
pub fn check(authorizer: &Authorizer, request: &Command, from: IpAddr) -> Result<(), AuthError> {
    let to = (Ipv4Addr::LOCALHOST, 10911).into();
    let arrival = RequestOrigin {
        certified: None,
        from: (from, 40_000).into(),
        to,
        now: NOW,
        is_from_replica: false,
    };
    authorizer.admit(&mut request.clone(), arrival).map(drop)
}
/// The accounts of all authorizers in these tests, with their secrets.
pub const USERS: [(&str, &str); 3] = [
    ("rootroot", "secret of root"),
    ("annannann", "secret of ann"),
    ("bobbobbob", "secret of bob"),
];

const PLAIN: &str = "
accounts:
  - {accessKey: rootroot, secretKey: secret of root, admin: true}
  - {accessKey: annannann, secretKey: secret of ann, topicPerms: ['mine=PUB|SUB']}
  - {accessKey: bobbobbob, secretKey: secret of bob, topicPerms: ['his=PUB|SUB']}
";

const RULES: &str = r#"{"policies":[{"policyType":"Custom","entries":[
    {"resource":"Topic:NAME","actions":["Pub","Sub"],"decision":"Allow"}]}]}"#;

/// Reads `plain_acl.yml`.
pub fn file(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut rules = PlainAcl::default();
    let Ok(repeated) = rules.add(&text) else { return };
    assert!(repeated.iter().all(|key| rules.accounts.contains_key(key)));
    // An access key without a signature must be refused, unless the file allows its address.
    for (key, account) in &rules.accounts {
        assert!(key.chars().count() > 6, "{key}");
        let fields = ExtFields::from_iter([(ACCESS_KEY, key.as_str()), (SIGNATURE_FIELD, "")]);
        let unsigned = Command::raw_request(RequestCode::UpdateBrokerConfig, fields);
        let by_address =
            account.white.contain(HERE) || rules.white.iter().any(|of| of.contain(HERE));
        assert_eq!(rules.check(&unsigned, HERE, "C").is_ok(), by_address, "{key}");
    }
    if let Ok(migrated) = rules.migrate(&AclTable::default()) {
        let written = migrated.to_json();
        assert_eq!(AclTable::from_json(&written).expect("what was written").to_json(), written);
    }
}

/// The body of a request that changes rules.
pub fn rules(data: &[u8]) {
    let Ok(info) = json::from_slice::<AclInfo>(data) else { return };
    let users = USERS.iter().fold(AclTable::default(), |acl_table, (name, secret)| {
        acl_table.with_user(User::new(name, secret, UserType::Normal))
    });
    let Ok(acl_table) = users.put_acl(Some("User:annannann"), &info) else { return };
    // Applying the same rules twice must change nothing, and must not change other users.
    let again = acl_table.put_acl(Some("User:annannann"), &info).expect("said before");
    assert_eq!(again.to_json(), acl_table.to_json());
    assert_eq!(acl_table.acls(None, None).len(), 1);
    let written = acl_table.to_json();
    assert_eq!(AclTable::from_json(&written).expect("what was written").to_json(), written);
}

/// Reads `config/auth.json`.
pub fn acl_table(data: &[u8]) {
    let Ok(acl_table) = AclTable::from_json(data) else { return };
    let written = acl_table.to_json();
    let again = AclTable::from_json(&written).expect("what was written");
    assert_eq!(again.to_json(), written);
}

/// Patterns of resources and addresses.
pub fn pattern(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Some(resource) = Resource::parse(&text) {
        let written = resource.to_string();
        let again = Resource::parse(&written).expect("what was written");
        assert_eq!(again.to_string(), written);
        // As in Java, a rule covers everything only if it has an asterisk or the kind `Any`.
        if resource.covers(ResourceType::Topic, "\u{1}elsewhere") {
            let any = resource.kind == ResourceType::Any;
            assert!(any || text.contains('*') || text.contains("\u{1}elsewhere"), "{text}");
        }
    }
    if let Ok(network) = IpNetwork::parse(&text) {
        assert_eq!(IpNetwork::parse(&network.to_string()).expect("as it was given"), network);
        let both = network.contains(HERE) && network.contains(Ipv4Addr::LOCALHOST.into());
        assert!(!both || text.contains('/'), "{text}");
    }
    if let Ok(addresses) = AddressPattern::parse(&text)
        && addresses.contain(HERE)
        && addresses.contain(Ipv4Addr::LOCALHOST.into())
    {
        assert!(text.contains(['*', ',', '-', '{']), "{text}");
    }
}

/// One authorizer for ACL 1.0 and one for ACL 2.0.
pub fn authorizers() -> [Authorizer; 2] {
    let plain = Authorizer::new(
        AuthorizerOptions { plain: true, ..AuthorizerOptions::default() },
        Arc::new(ArcSwap::default()),
    );
    let mut rules = PlainAcl::default();
    rules.add(PLAIN).expect("a good file");
    plain.set_plain(rules);
    let acl_table =
        USERS.iter().enumerate().fold(AclTable::default(), |acl_table, (n, (name, secret))| {
            let kind = if n == 0 { UserType::Super } else { UserType::Normal };
            acl_table.with_user(User::new(name, secret, kind))
        });
    let acl_table = [("annannann", "mine"), ("bobbobbob", "his")].iter().fold(
        acl_table,
        |acl_table, (name, topic)| {
            let info: AclInfo =
                json::from_slice(RULES.replace("NAME", topic).as_bytes()).expect("good JSON");
            acl_table.put_acl(Some(&format!("User:{name}")), &info).expect("good rules")
        },
    );
    let rules = AuthorizerOptions {
        authentication: true,
        authorization: true,
        ..AuthorizerOptions::default()
    };
    [plain, Authorizer::new(rules, Arc::new(ArcSwap::from_pointee(acl_table)))]
}

/// Returns the signed content of a request: the values in the order of their names, then the body.
/// This is written independently of the tested code.
pub fn signed_content(request: &Command, with_mark: bool) -> Vec<u8> {
    let mut fields: Vec<_> = request
        .fields
        .iter()
        .filter(|(name, _)| *name != SIGNATURE_FIELD && (with_mark || *name != "_UNIQUE_KEY_QUERY"))
        .collect();
    fields.sort_by_cached_key(|(name, _)| name.encode_utf16().collect::<Vec<_>>());
    let values = fields.iter().flat_map(|(_, value)| value.bytes());
    values.chain(request.body.iter().copied()).collect()
}

/// A frame from a sender without a secret. Every authorizer must refuse it.
pub fn request(data: &[u8]) {
    let mut buffer = BytesMut::from(data);
    let Ok(Some(request)) = frame::decode(&mut buffer) else { return };
    for authorizer in authorizers() {
        assert!(check(&authorizer, &request, HERE).is_err(), "{request:?}");
    }
    // A known user must not get more than its rules allow, for example the topic of another user.
    for (user, secret) in &USERS[1..] {
        let mut request = request.clone();
        while request.fields.remove(ACCESS_KEY).is_some() {}
        Credentials::new(user, secret).sign(&mut request);
        let other = if *user == "annannann" { "his" } else { "mine" };
        let sends = [RequestCode::SendMessage, RequestCode::SendMessageV2];
        let field = if request.code == sends[0] as i32 { "topic" } else { "b" };
        if sends.iter().any(|code| *code as i32 == request.code)
            && request.fields.get(field) == Some(other)
        {
            for authorizer in authorizers() {
                assert!(check(&authorizer, &request, HERE).is_err(), "{user}: {request:?}");
            }
        }
    }
}
