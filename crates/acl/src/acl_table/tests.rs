use std::net::IpAddr;

use skua_protocol::body::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};

use super::*;
use crate::access::ResourceAccess;
use crate::resource::ResourceType;

fn info(password: &str, kind: Option<&str>) -> UserInfo {
    UserInfo {
        password: Some(password.to_owned()),
        user_type: kind.map(str::to_owned),
        ..UserInfo::default()
    }
}

fn acl_table() -> AclTable {
    AclTable::default()
        .with_user(User::new("root", "rootpass", UserType::Super))
        .with_user(User::new("ann", "annpass1", UserType::Normal))
}

fn rule(resource: &str, actions: &[&str], decision: &str, ips: &[&str]) -> PolicyEntryInfo {
    PolicyEntryInfo {
        actions: actions.iter().map(|action| (*action).to_owned()).collect(),
        decision: Some(decision.to_owned()),
        resource: Some(resource.to_owned()),
        source_ips: ips.iter().map(|ip| (*ip).to_owned()).collect(),
    }
}

fn acl(kind: Option<&str>, entries: Vec<PolicyEntryInfo>) -> AclInfo {
    let policy_type = kind.map(str::to_owned);
    AclInfo { policies: vec![PolicyInfo { entries, policy_type }], subject: None }
}

fn with(acl_table: &AclTable, entries: Vec<PolicyEntryInfo>) -> AclTable {
    acl_table.put_acl(Some("User:ann"), &acl(None, entries)).expect("rules that are right")
}

fn may(acl_table: &AclTable, topic: &str, from: &str) -> Result<(), String> {
    let access = ResourceAccess {
        kind: ResourceType::Topic,
        name: topic.to_owned(),
        actions: &[Action::Pub],
    };
    let from: IpAddr = from.parse().expect("an address");
    acl_table.authorize("ann", &access, from).map_err(|error| error.to_string())
}

const HERE: &str = "192.0.2.7";

#[test]
fn super_users_may_everything_and_others_what_rules_say() {
    let acl_table = acl_table();
    let access =
        ResourceAccess { kind: ResourceType::Topic, name: "t".into(), actions: &[Action::Pub] };
    let from = HERE.parse().expect("an address");
    assert_eq!(acl_table.authorize("root", &access, from), Ok(()));
    let unknown = acl_table.authorize("eve", &access, from).expect_err("unknown").to_string();
    assert_eq!(
        unknown,
        "User:eve has no permission to access Topic:t from 192.0.2.7, no matched policies."
    );
    assert_eq!(
        may(&acl_table, "t", HERE).expect_err("no rules"),
        "User:ann has no permission to access Topic:t from 192.0.2.7, no matched policies."
    );
    let acl_table = with(&acl_table, vec![rule("Topic:t", &["Pub", "Sub"], "Allow", &[])]);
    assert_eq!(may(&acl_table, "t", HERE), Ok(()));
    assert!(may(&acl_table, "u", HERE).is_err());
    let acl_table = with(&acl_table, vec![rule("Topic:t", &["Sub"], "Allow", &[])]);
    assert!(may(&acl_table, "t", HERE).is_err(), "the rule about the resource was replaced");
}

#[test]
fn the_nearer_rule_decides() {
    let acl_table = with(
        &acl_table(),
        vec![
            rule("*", &["All"], "Allow", &[]),
            rule("Topic:*", &["All"], "Deny", &[]),
            rule("Topic:a*", &["All"], "Allow", &[]),
            rule("Topic:ab*", &["All"], "Deny", &[]),
            rule("Topic:abc", &["All"], "Allow", &[]),
        ],
    );
    let allowed = ["a", "ax", "abc"].map(|topic| may(&acl_table, topic, HERE).is_ok());
    let denied = ["x", "ab", "abx"].map(|topic| may(&acl_table, topic, HERE).is_err());
    assert_eq!((allowed, denied), ([true; 3], [true; 3]));
    assert_eq!(
        may(&acl_table, "x", HERE).expect_err("denied"),
        "User:ann has no permission to access Topic:x from 192.0.2.7, the decision is deny."
    );
}

#[test]
fn a_rule_for_all_topics_is_none_for_those_of_the_system() {
    let ask = |rules: &[(&str, &str)], topic: &str, actions: &'static [Action]| {
        let rules =
            rules.iter().map(|(resource, decision)| rule(resource, &["All"], decision, &[]));
        let access = ResourceAccess { kind: ResourceType::Topic, name: topic.to_owned(), actions };
        let from = HERE.parse().expect("an address");
        with(&acl_table(), rules.collect()).authorize("ann", &access, from).is_ok()
    };
    for topic in [
        "rmq_sys_REVIVE_LOG_DefaultCluster",
        "rmq_sys_wheel_timer",
        "RMQ_SYS_TRANS_HALF_TOPIC",
        "SCHEDULE_TOPIC_XXXX",
        "TRANS_CHECK_MAX_TIME_TOPIC",
        "DefaultCluster_REPLY_TOPIC",
    ] {
        for broad in ["*", "Topic:*", "Topic:r*", "Topic:RMQ*"] {
            assert!(!ask(&[(broad, "Allow")], topic, &[Action::Sub]), "{broad} and {topic}");
        }
        assert!(ask(&[(&format!("Topic:{topic}"), "Allow")], topic, &[Action::Sub]), "{topic}");
    }
    let half = "RMQ_SYS_TRANS_HALF_TOPIC";
    assert!(ask(&[("Topic:RMQ_SYS_*", "Allow")], half, &[Action::Sub]));
    assert!(!ask(
        &[("Topic:RMQ_SYS_*", "Allow"), ("Topic:RMQ_SYS_T*", "Deny")],
        half,
        &[Action::Sub]
    ));
    // Clients write traces with their own users.
    assert!(ask(&[("Topic:*", "Allow")], "RMQ_SYS_TRACE_TOPIC", &[Action::Pub]));
    assert!(!ask(&[("Topic:*", "Allow")], "RMQ_SYS_TRACE_TOPIC", &[Action::Sub]));
}

#[test]
fn default_rules_count_when_no_custom_rule_does() {
    let deny_all = acl(Some("Default"), vec![rule("Topic:*", &["All"], "Allow", &[])]);
    let acl_table = acl_table().put_acl(Some("User:ann"), &deny_all).expect("right");
    assert_eq!(may(&acl_table, "t", HERE), Ok(()));
    let acl_table = with(&acl_table, vec![rule("Topic:t*", &["All"], "Deny", &[])]);
    assert!(may(&acl_table, "t", HERE).is_err() && may(&acl_table, "x", HERE).is_ok());
}

#[test]
fn rules_hold_for_their_sources() {
    let rules = vec![rule("Topic:t", &["All"], "Allow", &["10.0.0.0/8", "192.0.2.7"])];
    let acl_table = with(&acl_table(), rules);
    assert!(may(&acl_table, "t", HERE).is_ok() && may(&acl_table, "t", "10.9.9.9").is_ok());
    assert!(may(&acl_table, "t", "192.0.2.8").is_err() && may(&acl_table, "t", "::1").is_err());
}

#[test]
fn of_two_rules_alike_the_denying_one_decides() {
    let twice =
        vec![rule("Topic:t", &["Pub"], "Allow", &[HERE]), rule("Topic:t", &["Pub"], "Deny", &[])];
    let text = serde_json::json!({
        "users": [{"username": "ann", "password": "p", "userType": "Normal", "userStatus": "enable"}],
        "acls": [{"subject": "User:ann", "policies": [{"policyType": "Custom", "entries": twice}]}],
    });
    let acl_table = AclTable::from_json(text.to_string().as_bytes()).expect("a book");
    assert!(may(&acl_table, "t", HERE).is_err());
}

#[test]
fn users_come_change_and_go() {
    let acl_table = acl_table();
    let error =
        |result: Result<AclTable, AclTableError>| result.err().expect("refused").to_string();
    assert_eq!(
        error(acl_table.create_user(" ", &info("p", None), None)),
        "username can not be blank"
    );
    assert_eq!(
        error(acl_table.create_user("x", &info("", None), None)),
        "password can not be blank"
    );
    assert_eq!(error(acl_table.create_user("ann", &info("p", None), None)), "The user is existed");
    for name in ["ann ", "a\0n", "\x1b[2K"] {
        assert!(error(acl_table.create_user(name, &info("p", None), None)).contains("remove its"));
    }
    let by_ann = acl_table.create_user("x", &info("p", Some("super")), Some("ann"));
    assert_eq!(error(by_ann), "The super user can only be create by super user");
    let by_nobody = acl_table.create_user("x", &info("p", Some("Super")), Some("eve"));
    assert_eq!(error(by_nobody), "User:eve is not found");
    assert_eq!(error(acl_table.update_user("x", &info("p", None), None)), "The user is not exist");
    let demoted = acl_table.update_user("root", &info("", Some("Normal")), Some("ann"));
    assert_eq!(error(demoted), "The super user can only be update by super user");
    assert!(acl_table.delete_user("root", Some("ann")).is_err());
    assert!(acl_table.delete_user("nobody", None).is_ok(), "as Java: nothing to do");

    let acl_table =
        acl_table.create_user("x", &info("secret", Some("Super")), Some("root")).expect("made");
    let user = acl_table.user("x").expect("made");
    assert_eq!((user.kind, user.status), (UserType::Super, UserStatus::Enable));
    let off = UserInfo { user_status: Some("disable".into()), ..UserInfo::default() };
    let acl_table = acl_table.update_user("x", &off, Some("root")).expect("changed");
    assert_eq!(acl_table.user("x").expect("there").status, UserStatus::Disable);
    let password = acl_table.user("x").expect("there").info_with_password().password;
    assert_eq!(password.as_deref(), Some("secret"));
    let acl_table = acl_table.delete_user("x", Some("root")).expect("gone");
    assert!(acl_table.user("x").is_none());
    assert_eq!(acl_table.users(Some("oo")).map(|user| &*user.name).collect::<Vec<_>>(), ["root"]);
}

#[test]
fn rules_that_are_wrong_are_refused_as_java_refuses_them() {
    let acl_table = acl_table();
    let refused = |subject, acl: AclInfo| {
        acl_table.put_acl(subject, &acl).err().expect("wrong rules").to_string()
    };
    let one = |entry| acl(None, vec![entry]);
    let ann = Some("User:ann");
    assert_eq!(refused(ann, AclInfo::default()), "The body of acl is null");
    assert_eq!(refused(ann, acl(None, vec![])), "The policies is empty.");
    assert_eq!(refused(ann, one(rule("x", &["All"], "Allow", &[]))), "The resource is null.");
    assert_eq!(refused(ann, one(rule("*", &["x"], "Allow", &[]))), "The actions is empty.");
    assert_eq!(refused(ann, one(rule("*", &["any"], "Allow", &[]))), "The actions can not be Any.");
    assert_eq!(
        refused(ann, one(rule("*", &["All"], "x", &[]))),
        "The decision is null or illegal."
    );
    assert_eq!(refused(ann, one(rule("*", &["All"], "Allow", &[""]))), "The source ip is empty.");
    let ip = one(rule("*", &["All"], "Allow", &["1.2.3"]));
    assert_eq!(refused(ann, ip), "The source ip is invalid.");
    let good = || one(rule("*", &["All"], "Allow", &[]));
    assert_eq!(refused(Some("User:eve"), good()), "The subject of User:eve is not exist.");
    assert_eq!(refused(Some("Role:ann"), good()), "The subject is null.");
}

#[test]
fn rules_are_shown_and_deleted() {
    let acl_table = with(
        &acl_table(),
        vec![rule("Topic:t", &["pub"], "allow", &[HERE]), rule("Group:g", &["Sub"], "Deny", &[])],
    );
    let shown = acl_table.acl(Some("User:ann")).expect("known").expect("has rules");
    assert_eq!(shown.policies[0].entries[0], rule("Topic:t", &["Pub"], "Allow", &[HERE]));
    assert_eq!(acl_table.acls(None, Some("Group")).len(), 1);
    assert_eq!(acl_table.acls(None, Some("Group"))[0].policies[0].entries.len(), 1);
    assert_eq!(acl_table.acls(Some("nobody"), None), []);
    let topic = Resource::parse("Topic:t").expect("a resource");
    let acl_table = acl_table.delete_acl(Some("User:ann"), None, Some(&topic)).expect("deleted");
    assert!(may(&acl_table, "t", HERE).is_err());
    let acl_table = acl_table.delete_acl(Some("User:ann"), None, None).expect("all deleted");
    assert_eq!(acl_table.acl(Some("User:ann")), Ok(None));
    let again = acl_table.delete_acl(Some("User:ann"), None, None).err().expect("none left");
    assert_eq!(again.to_string(), "The acl is not exist.");
}

#[test]
fn a_table_reads_back_and_a_broken_one_does_not() {
    let acl_table = with(&acl_table(), vec![rule("Topic:t*", &["Pub"], "Allow", &["10.0.0.0/8"])]);
    let text = acl_table.to_json();
    let read = AclTable::from_json(&text).expect("its own words");
    assert_eq!(read.to_json(), text);
    assert!(may(&read, "tx", "10.1.1.1").is_ok());
    for broken in [
        r#"{"users":[{"username":"x"}]}"#,
        r#"{"users":[{"username":"x","password":"p","userType":"root","userStatus":"enable"}]}"#,
        r#"{"acls":[{"policies":[]}]}"#,
        r#"{"acls":[{"subject":"User:x","policies":[{"entries":[{"resource":"*"}]}]}]}"#,
        "{",
    ] {
        assert!(AclTable::from_json(broken.as_bytes()).is_err(), "{broken}");
    }
}

#[test]
fn a_user_has_two_passwords_only_during_a_change() {
    let passwords = |table: &AclTable| {
        let user = table.user("ann").expect("it exists");
        Vec::from_iter(user.passwords().map(|(it, _)| it.text.as_str())).join(" ")
    };
    let change = |table: &AclTable, password, keep_old_password| {
        table.update_user("ann", &UserInfo { keep_old_password, ..info(password, None) }, None)
    };
    let ann = |password| User::new("ann", password, UserType::Normal);
    let both =
        change(&AclTable::default().with_user(ann("old")), "new", Some(true)).expect("valid");
    assert_eq!(passwords(&AclTable::from_json(&both.to_json()).expect("valid")), "new old");
    for (password, keeps, expected) in [
        ("new", Some(true), "new old"),
        ("", None, "new old"),
        ("", Some(false), "new"),
        ("third", None, "third"),
    ] {
        assert_eq!(passwords(&change(&both, password, keeps).expect("valid")), expected);
    }
    assert!(matches!(change(&both, "third", Some(true)), Err(AclTableError::ThirdPassword(_))));

    // A configuration counts only if it names the present password.
    assert_eq!(passwords(&both.clone().with_user(ann("old"))), "new old");
    assert_eq!(passwords(&both.clone().with_user(ann("new"))), "new");
    assert_eq!(passwords(&both.with_user(ann("third").with_secondary(Some("new")))), "third new");
}
