//! The users in the log, with the keys of the cluster and with the key of Skua 0.3.0.

use skua_acl::{AclTable, User, UserType};
use skua_protocol::request::{AuthCreateUser, AuthGetAcl};
use skua_protocol::tolerated::UsersInLog;

use super::*;
use crate::table_change::TableChanges;
use crate::test_broker::cluster_keys;

const ACCOUNTS: &str = r#"authenticationEnabled=true
initAuthenticationUser={"username":"admin","password":"admin-pw"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-pw"}
"#;

fn broker(more: &str) -> TestBroker {
    TestBroker::with(&format!("{ACCOUNTS}{more}"))
}

fn create(test: &TestBroker, name: &str) -> i32 {
    let header = AuthCreateUser { username: Some(name.into()) };
    let code = test.with_body(&header, r#"{"password":"secret"}"#).code;
    test.settle_tables();
    code
}

fn follow(slave: &mut TestBroker, master: &TestBroker) -> UsersInLog {
    master.settle_tables();
    slave.copy_log(master);
    slave.run_after(LINGER_MS);
    slave.broker.tables.users.in_log()
}

fn has(test: &TestBroker, name: &str) -> bool {
    test.broker.acl_table().load().user(name).is_some()
}

#[test]
fn without_a_key_the_log_has_no_users() {
    let master = broker("");
    assert_eq!(create(&master, "ann"), 0);
    assert_eq!(follow(&mut broker("brokerRole=SLAVE\nbrokerId=1"), &master), UsersInLog::Missing);
    assert!(has(&master.restart(), "ann"));
}

#[test]
fn brokers_get_a_new_key_and_lose_the_old_one_in_any_order() {
    let master = broker("clusterKeyFile=1");
    let [mut old, mut new] = [1, 2]
        .map(|key| broker(&format!("clusterKeyFile={key}\nbrokerRole=SLAVE\nbrokerId={key}")));
    assert_eq!(create(&master, "ann"), 0);
    assert_eq!(follow(&mut new, &master), UsersInLog::Unreadable(vec![1]));

    master.broker.set_cluster_keys(&cluster_keys("1,2"));
    for slave in [&mut old, &mut new] {
        assert_eq!(follow(slave, &master), UsersInLog::ByKeys(vec![1, 2]));
        assert!(has(slave, "ann"));
    }
    master.broker.set_cluster_keys(&cluster_keys("2"));
    assert_eq!(create(&master, "bob"), 0);
    assert_eq!(follow(&mut old, &master), UsersInLog::Unreadable(vec![2]));
    assert!(!has(&old, "bob"), "the old key opens nothing new");
    old.broker.set_cluster_keys(&cluster_keys("2"));
    assert!(has(&old, "bob") && old.broker.tables.users.are_shared());
}

#[test]
fn another_key_with_the_same_number_is_not_reported_as_working() {
    let master = broker("clusterKeyFile=1,2");
    let mut slave = broker("clusterKeyFile=1\nbrokerRole=SLAVE\nbrokerId=1");
    assert_eq!(create(&master, "ann"), 0);
    assert_eq!(follow(&mut slave, &master), UsersInLog::ByKeys(vec![1, 2]));
    let other = format!("1 {:A<43}=\n2 {:A<43}=\n", 1, 3);
    slave.broker.set_cluster_keys(&skua_acl::ClusterKeys::parse(&other).expect("valid"));
    assert_eq!(follow(&mut slave, &master), UsersInLog::ByKeys(vec![1]));
}

#[test]
fn a_key_that_is_replaced_under_its_number_encrypts_all_users_again() {
    let (master, ann) = (broker("clusterKeyFile=1"), "ann");
    assert_eq!(create(&master, ann), 0);
    let other = skua_acl::ClusterKeys::parse(&format!("1 {:A<43}=\n", 3)).expect("valid");
    let mut slave = broker("clusterKeyFile=1\nbrokerRole=SLAVE\nbrokerId=1");
    [&master, &slave].iter().for_each(|it| it.broker.set_cluster_keys(&other));
    assert_eq!(follow(&mut slave, &master), UsersInLog::ByKeys(vec![1]));
    assert!(has(&slave, ann));
}

#[test]
fn a_leader_with_another_key_replaces_no_users_that_it_has_never_had() {
    for is_imported in [true, false] {
        let master = broker("clusterKeyFile=1");
        let users = &master.broker.tables.users;
        if is_imported {
            let ann = User::new("ann", "hers", UserType::Normal);
            users.change(|it| Ok(it.clone().with_user(ann))).expect("in memory");
            users.lead();
        }
        assert!(is_imported || create(&master, "ann") == 0);
        let mut other = broker("clusterKeyFile=2\nbrokerRole=SLAVE\nbrokerId=1");
        if !is_imported {
            // This table is newer, but has another history.
            let newer = |it: &AclTable| {
                let mut it = it.clone();
                (it.origin, it.version) = (1, i64::MAX);
                Ok(it.with_user(User::new("ann", "another", UserType::Normal)))
            };
            other.broker.tables.users.change(newer).expect("in memory");
        }
        assert_eq!(follow(&mut other, &master), UsersInLog::Unreadable(vec![1]));
        assert!(!other.broker.tables.users.lead(), "it writes no snapshot of its own users");
        other.broker.set_cluster_keys(&cluster_keys("1"));
        assert!(has(&other, "ann"));
    }
}

#[test]
fn a_log_of_the_last_release_keeps_its_form_until_it_gets_a_key() {
    let master = broker("");
    let cipher = crate::users::cipher::UserCipher::new(&master.broker.settings(), &<_>::default());
    let mut users = master.broker.acl_table().load().as_ref().clone();
    users = users.with_user(User::new("ann", "hers", UserType::Normal));
    let rule =
        r#"{"resource":"Topic:T","actions":["Pub"],"decision":"Deny","sourceIps":["10.0.0.1"]}"#;
    let rules = format!(r#"{{"policies":[{{"entries":[{rule}]}}]}}"#);
    let rules = skua_protocol::json::from_slice(rules.as_bytes()).expect("valid");
    users = users.put_acl(Some("User:ann"), &rules).expect("valid");
    let entry = |user: &User| {
        let only: AclTable = users.only(&user.name).expect("it exists");
        (user.name.clone(), cipher.encrypt(&[0], &only))
    };
    let entries = users.users(None).map(entry).collect();
    let users = Some(TableChanges { version: <_>::default(), entries, is_whole: true });
    master.broker.tables.apply_logged(MetadataRecord { users, ..<_>::default() });

    let mut slave = broker("brokerRole=SLAVE\nbrokerId=1\nclusterKeyFile=1");
    assert_eq!(create(&master, "bob"), 0);
    assert_eq!(follow(&mut slave, &master), UsersInLog::ByPasswords);
    assert!(has(&slave, "ann") && has(&slave, "bob"));
    master.broker.set_cluster_keys(&cluster_keys("1"));
    assert_eq!(follow(&mut slave, &master), UsersInLog::ByKeys(vec![1]));
    assert!(has(&slave, "ann") && has(&slave, "bob"));
    let rules = slave.request(&AuthGetAcl { subject: Some("User:ann".into()) });
    let rules = String::from_utf8_lossy(&rules.body);
    assert!(["Topic:T", "Pub", "Deny", "10.0.0.1"].iter().all(|it| rules.contains(it)), "{rules}");
}
