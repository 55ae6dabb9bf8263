//! Keys of authentication and authorization.

use super::config_table;
use crate::check::{auth_class, json_object, requests, sockets};

config_table! {
    |env|
    /// Authentication and authorization (Java: `AuthConfig`).
    pub struct AuthConfig("AuthConfig");

    /// Not a key of RocketMQ: access control only records who would be refused, and `skua security` lists them. Requests about users and rules are still checked. With the brokers' account, so is the traffic between brokers.
    restart file access_control_report_only "accessControlReportOnly": bool = false;
    /// Seconds for which an unused access rule stays cached.
    needless file "aclCacheExpiredSecond": i32 = 600;
    /// The most cached access rules.
    needless file "aclCacheMaxNum": i32 = 1000;
    /// Seconds after which a cached access rule is read again.
    needless file "aclCacheRefreshSecond": i32 = 60;
    /// Folder of users and access rules. Skua always uses `{storePathRootDir}/config`.
    inert file "authConfigPath": Option<String> = None;
    /// Checks who a client is. A proxy then uses only brokers that do this.
    restart file @important @protects authentication_enabled "authenticationEnabled": bool = false;
    /// Java class that stores users. Skua stores them in config/auth.json.
    needless file "authenticationMetadataProvider": Option<String> = None, checked auth_class;
    /// Java class that checks who a client is.
    needless file "authenticationProvider": Option<String> = None, checked auth_class;
    /// Java class that decides when a client is checked; Skua checks each request.
    needless file "authenticationStrategy": Option<String> = None, checked auth_class;
    /// Request codes that need no authentication, separated by commas.
    restart file authentication_whitelist "authenticationWhitelist": Option<String> = None, checked requests;
    /// Checks what a client is allowed to do. A broker needs authenticationEnabled for it. A proxy then uses only brokers that do both.
    restart file @important @protects authorization_enabled "authorizationEnabled": bool = false;
    /// Java class that stores access rules. Skua stores them in config/auth.json.
    needless file "authorizationMetadataProvider": Option<String> = None, checked auth_class;
    /// Java class that checks what a client is allowed to do.
    needless file "authorizationProvider": Option<String> = None, checked auth_class;
    /// Java class that decides when rights are checked; Skua checks each request.
    needless file "authorizationStrategy": Option<String> = None, checked auth_class;
    /// Request codes that need no authorization, separated by commas.
    restart file authorization_whitelist "authorizationWhitelist": Option<String> = None, checked requests;
    /// Not a key of RocketMQ: brokers and super users must use the signatures of Skua's brokers and tools. Such a signature is valid only for one request, one server and a short time.
    restart file @protects bound_signatures_only "boundSignaturesOnly": bool = false;
    /// Not a key of RocketMQ: file with the numbered keys that encrypt the users in the commit log and in the object store. Without it, each broker has its own users. The broker reads changes of the file while it runs.
    restart file cluster_key_file "clusterKeyFile": Option<String> = None;
    /// Name of the cluster in rules. Skua always uses brokerClusterName.
    needless file "clusterName": Option<String> = None;
    /// Name of the configuration. Skua always uses brokerName.
    needless file "configName": Option<String> = None;
    /// The first user, who has all rights, as JSON with username and password. During a change it can have a secondaryPassword.
    restart file init_authentication_user "initAuthenticationUser": Option<String> = None, checked json_object;
    /// Credentials of the broker's own requests, as JSON with accessKey and secretKey. During a change it can have a secondarySecretKey. With "certificate":true, the TLS certificate takes the place of secretKey.
    restart file @protects inner_client_authentication_credentials "innerClientAuthenticationCredentials": Option<String> = None, checked json_object;
    /// Copies the accounts of RocketMQ 4's access control lists to users at the start.
    restart file migrate_auth_from_v1_enabled "migrateAuthFromV1Enabled": bool = false;
    /// Not a key of RocketMQ: more addresses of this broker, separated by commas, if others reach it through port forwarding. A signature of Skua's brokers and tools is valid only for the address that it names.
    restart file own_addresses "ownAddresses": Option<String> = None, checked sockets;
    /// Not a key of RocketMQ: sends the passwords of users to super users. mqadmin copyUser and RocketMQ's proxy need them.
    restart file show_passwords "showPasswords": bool = false;
    /// Seconds for which an authenticated connection is remembered.
    needless file "statefulAuthenticationCacheExpiredSecond": i32 = 60;
    /// The most authenticated connections that are remembered.
    needless file "statefulAuthenticationCacheMaxNum": i32 = 10_000;
    /// Seconds for which a connection's right is remembered.
    needless file "statefulAuthorizationCacheExpiredSecond": i32 = 60;
    /// The most rights of connections that are remembered.
    needless file "statefulAuthorizationCacheMaxNum": i32 = 10_000;
    /// Seconds for which an unused user stays cached.
    needless file "userCacheExpiredSecond": i32 = 600;
    /// The most cached users.
    needless file "userCacheMaxNum": i32 = 1000;
    /// Seconds after which a cached user is read again.
    needless file "userCacheRefreshSecond": i32 = 60;
}
