//! Signatures must be valid only for their request, server and time.

use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use skua_acl::binding::{BINDING_FIELD, BindingError};
use skua_acl::{
    ACCESS_KEY, AclTable, AuthError, Authorizer, AuthorizerOptions, Credentials, RequestOrigin,
    SIGNATURE_FIELD, Signer, User, UserType, forwarded,
};
use skua_protocol::header::ExtFields;
use skua_protocol::{Command, Millis, RequestCode};

const NOW: Millis = Millis(1_700_000_000_000);

fn addr(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

fn here() -> SocketAddr {
    addr("192.0.2.1:10911")
}

fn admin() -> Credentials {
    Credentials::new("admin", "admin-pw")
}

fn inner() -> Credentials {
    Credentials::new("inner", "inner-pw")
}

fn rules() -> AuthorizerOptions {
    AuthorizerOptions {
        cluster: "C".into(),
        authentication: true,
        authorization: true,
        brokers: Some(inner()),
        ..AuthorizerOptions::default()
    }
}

fn users() -> AclTable {
    AclTable::default()
        .with_user(User::new("admin", "admin-pw", UserType::Super))
        .with_user(User::new("inner", "inner-pw", UserType::Super))
        .with_user(User::new("ann", "ann-pw", UserType::Normal))
}

fn authorizer(rules: AuthorizerOptions) -> Authorizer {
    Authorizer::new(rules, Arc::new(ArcSwap::from_pointee(users())))
}

fn request(code: RequestCode) -> Command {
    Command::raw_request(code, ExtFields::from_iter([("topic", "t"), ("queueId", "0")]))
}

fn signed_for(code: RequestCode, who: &Credentials, to: SocketAddr) -> Command {
    let mut request = request(code);
    who.sign_for(&mut request, to, NOW);
    request
}

/// The decision of the server at [`here`] at the time `now`.
fn say(authorizer: &Authorizer, request: &Command, now: Millis) -> Result<Signer, AuthError> {
    let arrival = RequestOrigin {
        certified: None,
        from: addr("192.0.2.9:4000"),
        to: here(),
        now,
        is_from_replica: false,
    };
    authorizer.admit(&mut request.clone(), arrival).map(|visitor| visitor.signer)
}

#[test]
fn a_bound_signature_counts_once_at_one_place() {
    let authorizer = authorizer(rules());
    let good = signed_for(RequestCode::GetMinOffset, &admin(), here());
    assert_eq!(say(&authorizer, &good, NOW), Ok(Signer::Administrator));

    let elsewhere = signed_for(RequestCode::GetMinOffset, &admin(), addr("198.51.100.7:10911"));
    let refused = AuthError::Unbound(BindingError::WrongAudience(addr("198.51.100.7:10911")));
    assert_eq!(say(&authorizer, &elsewhere, NOW), Err(refused));
    let later = AuthError::Unbound(BindingError::OtherTime(600_000));
    assert_eq!(say(&authorizer, &good, NOW.plus(600_000)), Err(later));
    let other = Command { code: RequestCode::AuthListUser as i32, ..good };
    assert_eq!(say(&authorizer, &other, NOW), Err(AuthError::Unbound(BindingError::OtherRequest)));
}

#[test]
fn nobody_takes_the_binding_away() {
    let authorizer = authorizer(rules());
    let good = signed_for(RequestCode::GetMinOffset, &admin(), here());
    let binding = good.fields.get(BINDING_FIELD).expect("bound").to_owned();
    // The first signature is valid for all of these, because it does not cover names.
    let names: [&[&str]; 3] = [&["A"], &["AccessA", "AccessB"], &["", "A", "AB"]];
    for names in names {
        let mut moved = Command { code: RequestCode::AuthListUser as i32, ..good.clone() };
        while moved.fields.remove(BINDING_FIELD).is_some() {}
        let mut rest = binding.as_str();
        for (nth, name) in names.iter().enumerate() {
            let len = if nth + 1 == names.len() { rest.len() } else { 3 };
            let (part, after) = rest.split_at(len);
            moved.fields.push(*name, part);
            rest = after;
        }
        let refused = say(&authorizer, &moved, NOW);
        assert_eq!(refused, Err(AuthError::Unbound(BindingError::OtherRequest)), "{names:?}");
    }
    let mut without = good;
    while without.fields.remove(BINDING_FIELD).is_some() {}
    assert_eq!(say(&authorizer, &without, NOW), Err(AuthError::Signature));
}

#[test]
fn a_server_may_be_reached_at_other_addresses() {
    let outside = addr("203.0.113.5:30911");
    let request = signed_for(RequestCode::GetMinOffset, &admin(), outside);
    assert!(say(&authorizer(rules()), &request, NOW).is_err());
    let known = AuthorizerOptions { addresses: vec![outside], ..rules() };
    assert!(say(&authorizer(known), &request, NOW).is_ok());
    // Port forwarding can lead from the operator's machine into this container.
    for (to, is_here) in [("127.0.0.1:10911", true), ("127.0.0.1:10912", false)] {
        let request = signed_for(RequestCode::GetMinOffset, &admin(), addr(to));
        assert_eq!(say(&authorizer(rules()), &request, NOW).is_ok(), is_here, "{to}");
    }
}

#[test]
fn the_brokers_account_may_do_what_brokers_do() {
    let authorizer = authorizer(rules());
    let mut allowed = Vec::new();
    for &code in RequestCode::ALL {
        // Signed like a request of a RocketMQ broker.
        let mut request = request(code);
        inner().sign(&mut request);
        match say(&authorizer, &request, NOW) {
            Ok(_) => allowed.push(code),
            Err(AuthError::NotOfBrokers { user, .. }) => assert_eq!(user, "inner"),
            // The test cannot read the names in this body.
            Err(AuthError::Unreadable(_)) => {}
            Err(AuthError::NotBound(_)) if code.needs_bound_signature() => {}
            Err(other) => panic!("{}: {other}", code.name()),
        }
    }
    assert!(allowed.contains(&RequestCode::GetAllConsumerOffset), "slaves copy tables");
    for code in allowed {
        assert!(code.is_from_brokers());
        let name = code.name();
        let administers = ["USER", "ACL", "UPDATE_BROKER", "CREATE_TOPIC", "DELETE"];
        assert!(administers.iter().all(|word| !name.contains(word)), "{name}");
    }
    // If this account is the first user, it keeps all rights.
    let broker_account_is_admin = skua_acl::BrokerAccountIsAdmin::Always;
    let shared = AuthorizerOptions { broker_account_is_admin, ..rules() };
    let mut request = request(RequestCode::AuthListUser);
    inner().sign(&mut request);
    assert_eq!(say(&self::authorizer(shared), &request, NOW), Ok(Signer::Administrator));
}

#[test]
fn the_account_of_brokers_administers_only_while_no_other_super_user_exists() {
    let alone = AclTable::default().with_user(inner().user());
    let users = Arc::new(ArcSwap::from_pointee(alone.clone()));
    let broker_account_is_admin = skua_acl::BrokerAccountIsAdmin::WhileOnlySuperUser;
    let options = AuthorizerOptions { broker_account_is_admin, ..rules() };
    let authorizer = Authorizer::new(options, users.clone());
    let mut request = request(RequestCode::AuthListUser);
    inner().sign(&mut request);
    assert_eq!(say(&authorizer, &request, NOW), Ok(Signer::Administrator));
    // A new replica gets the administrator from its master.
    let mut copied = alone.clone();
    copied.copy_user("admin", &alone.with_user(admin().user()));
    users.store(Arc::new(copied.clone()));
    assert!(matches!(say(&authorizer, &request, NOW), Err(AuthError::NotOfBrokers { .. })));
    users.store(Arc::new(copied.delete_user("admin", None).expect("deleted")));
    assert_eq!(say(&authorizer, &request, NOW), Ok(Signer::Administrator));
}

#[test]
fn a_server_may_insist_on_bindings_of_those_who_may_much() {
    let authorizer =
        authorizer(AuthorizerOptions { bound_only: true, authorization: false, ..rules() });
    for (who, is_let_in) in
        [(admin(), false), (inner(), false), (Credentials::new("ann", "ann-pw"), true)]
    {
        let mut plain = request(RequestCode::GetMinOffset);
        who.sign(&mut plain);
        assert_eq!(say(&authorizer, &plain, NOW).is_ok(), is_let_in, "{who:?}");
        assert!(
            say(&authorizer, &signed_for(RequestCode::GetMinOffset, &who, here()), NOW).is_ok()
        );
    }
}

#[test]
fn only_brokers_say_for_whom_they_send() {
    let client = addr("10.1.2.3:5555");
    let authorizer = authorizer(rules());
    let arrive = |request: &Command, to| {
        let mut request = request.clone();
        let arrival = RequestOrigin {
            certified: None,
            from: addr("192.0.2.9:4000"),
            to,
            now: NOW,
            is_from_replica: false,
        };
        authorizer.admit(&mut request, arrival).expect("the client's own rights");
        assert!(forwarded::is_forwarded(&request), "it is not sent on again");
        forwarded::client(&request)
    };
    let mut of_client = request(RequestCode::GetBrokerConfig);
    Credentials::new("ann", "ann-pw").sign(&mut of_client);
    let signature = of_client.fields.get(SIGNATURE_FIELD).map(str::to_owned);

    let claimed = forwarded::mark(of_client.clone(), client);
    assert_eq!(arrive(&claimed, here()), None, "anybody can write a remark");
    let mut sent_on = claimed.clone();
    inner().sign_for(&mut sent_on, here(), NOW);
    assert_eq!(sent_on.fields.get(ACCESS_KEY), Some("ann"), "with the client's rights");
    assert_eq!(sent_on.fields.get(SIGNATURE_FIELD).map(str::to_owned), signature);
    assert_eq!(arrive(&sent_on, here()), Some(client));
    assert_eq!(arrive(&sent_on, addr("192.0.2.2:10911")), None, "made for another broker");
    let mut by_other = claimed;
    Credentials::new("inner", "guessed").sign_for(&mut by_other, here(), NOW);
    assert_eq!(arrive(&by_other, here()), None);
}

#[test]
fn without_an_account_of_brokers_only_a_replica_brings_a_request_for_another_broker() {
    let authorizer = authorizer(AuthorizerOptions { brokers: None, ..rules() });
    let for_other = signed_for(RequestCode::GetMinOffset, &admin(), addr("192.0.2.2:10911"));
    let claimed = forwarded::mark(for_other, addr("10.1.2.3:5555"));
    for is_from_replica in [false, true] {
        let arrival = RequestOrigin {
            certified: None,
            from: addr("192.0.2.9:4000"),
            to: here(),
            now: NOW,
            is_from_replica,
        };
        assert_eq!(authorizer.admit(&mut claimed.clone(), arrival).is_ok(), is_from_replica);
    }
}

#[test]
fn only_brokers_and_administrators_read_the_log_and_only_with_a_bound_signature() {
    let authorizer = authorizer(rules());
    let reads =
        |who| say(&authorizer, &signed_for(RequestCode::ReadLog, &who, here()), NOW).is_ok();
    assert!(reads(inner()) && reads(admin()));
    assert!(!reads(Credentials::new("ann", "ann-pw")));
    let mut stolen = request(RequestCode::GetMinOffset);
    inner().sign(&mut stolen);
    stolen.code = RequestCode::ReadLog as i32;
    assert_eq!(say(&authorizer, &stolen, NOW), Err(AuthError::NotBound("inner".into())));
}

/// The decision about a request on a connection whose certificate names `user`.
fn say_certified(
    authorizer: &Authorizer,
    request: &mut Command,
    user: &str,
) -> Result<Signer, AuthError> {
    let (certified, from) = (Some(user), addr("192.0.2.9:4000"));
    let arrival = RequestOrigin { certified, from, to: here(), now: NOW, is_from_replica: false };
    authorizer.admit(request, arrival).map(|visitor| visitor.signer)
}

#[test]
fn a_certificate_proves_only_its_own_user_and_only_on_its_own_connection() {
    let (authorizer, code) = (authorizer(rules()), RequestCode::GetMaxOffset);
    let mut unsigned = request(code);
    assert_eq!(say_certified(&authorizer, &mut unsigned, "admin"), Ok(Signer::Administrator));
    assert_eq!(
        say(&authorizer, &unsigned, NOW),
        Ok(Signer::Administrator),
        "a master can check it"
    );
    let refusal = say_certified(&authorizer, &mut request(code), "ann");
    assert!(matches!(refusal, Err(AuthError::Unauthorized(_))), "the rules count");
    let guess = signed_for(code, &Credentials::new("admin", "guess"), here());
    for user in ["ann", "admin"] {
        assert_eq!(say_certified(&authorizer, &mut guess.clone(), user), Err(AuthError::Signature));
    }

    let by_certificate = Credentials::from_json(r#"{"accessKey":"inner","certificate":true}"#);
    let own = signed_for(code, &by_certificate.expect("valid"), here());
    assert_eq!(say_certified(&authorizer, &mut own.clone(), "inner"), Ok(Signer::Brokers));
    assert_eq!(say_certified(&authorizer, &mut own.clone(), "ann"), Err(AuthError::Signature));
    assert_eq!(say(&authorizer, &own, NOW), Err(AuthError::Signature));
    // Servers pass the requests of clients on, with and without a mark.
    let client = addr("192.0.2.7:1");
    for mut passed in
        [request(code), forwarded::mark(request(code), client), forwarded::mark(own, client)]
    {
        assert!(say_certified(&authorizer, &mut passed, "inner").is_err(), "{passed:?}");
    }
}

#[test]
fn only_a_super_user_signs_for_another_and_then_has_only_that_users_rights() {
    let (authorizer, code) = (authorizer(rules()), RequestCode::GetMaxOffset);
    let say_as = |by: Credentials, user| {
        say(&authorizer, &signed_for(code, &by.impersonating(user), here()), NOW)
    };
    assert!(matches!(say_as(admin(), "ann"), Err(AuthError::Unauthorized(_))));
    assert_eq!(say_as(admin(), "nobody"), Err(AuthError::UnknownUser("nobody".into())));
    for by in [inner(), Credentials::new("ann", "ann-pw")] {
        assert!(matches!(say_as(by, "admin"), Err(AuthError::Impersonation(_))));
    }
    let mut unbound = request(code);
    admin().impersonating("admin").sign(&mut unbound);
    assert!(matches!(say(&authorizer, &unbound, NOW), Err(AuthError::Impersonation(_))));
}

#[test]
fn a_server_that_only_reports_believes_no_name_and_protects_its_users() {
    let authorizer = authorizer(AuthorizerOptions { report_only: true, ..rules() });
    let guess = Credentials::new("admin", "guess");
    let mut wrong = signed_for(RequestCode::GetMaxOffset, &guess, here());
    assert_eq!(say_certified(&authorizer, &mut wrong, "none"), Ok(Signer::Other));
    assert_eq!(wrong.fields.get(ACCESS_KEY), None);
    let create = signed_for(RequestCode::AuthCreateUser, &guess, here());
    assert_eq!(say(&authorizer, &create, NOW), Err(AuthError::Signature));
    let mut report = skua_protocol::tolerated::AccessReport::default();
    authorizer.add_to(&mut report, NOW);
    let uses = Vec::from_iter(report.uses.iter().map(|it| (&*it.user, &*it.detail)));
    assert_eq!(uses, [("admin", "check signature failed.")]);
}

#[test]
fn only_brokers_and_super_users_tell_a_replica_who_its_master_is() {
    let rules_of_ann = r#"{"subject":"User:ann","policies":[{"entries":[
        {"resource":"Cluster:C","actions":["Update"],"decision":"Allow"}]}]}"#;
    let acl = skua_protocol::json::from_slice(rules_of_ann.as_bytes()).expect("a body");
    let acl_table = Arc::new(ArcSwap::from_pointee(users().put_acl(None, &acl).expect("a rule")));
    let ann = Credentials::new("ann", "ann-pw");
    for report_only in [false, true] {
        let options = AuthorizerOptions { report_only, ..rules() };
        let authorizer = Authorizer::new(options, acl_table.clone());
        let may = |code, who| say(&authorizer, &signed_for(code, who, here()), NOW).is_ok();
        let (admin, inner) = (admin(), inner());
        assert!(may(RequestCode::UpdateBrokerConfig, &ann));
        assert!(may(RequestCode::ExchangeBrokerHaInfo, &inner));
        for code in
            [RequestCode::ExchangeBrokerHaInfo, RequestCode::TakeOver, RequestCode::HandOver]
        {
            assert!(may(code, &admin) && !may(code, &ann), "{code:?}");
            assert!(say(&authorizer, &request(code), NOW).is_err(), "{code:?}");
        }
        for action in ["status", "transfer", "remove"] {
            let fields = ExtFields::from_iter([("action", action)]);
            let mut request = Command::raw_request(RequestCode::RaftControl, fields);
            ann.sign_for(&mut request, here(), NOW);
            assert_eq!(say(&authorizer, &request, NOW).is_ok(), action == "status");
        }
    }
}
