//! The real [`Bucket`]: S3, Google Cloud Storage, Azure or a folder, by the library `object_store`.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt, RetryConfig};
use skua_protocol::Millis;
use skua_protocol::service::BoxFuture;
use skua_tiered::{Bucket, BucketError, ListedObject};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use url::{Host, Url};

use crate::memory::MemoryLimits;

/// The most characters of an error that are shown, because a proxy may answer with a whole page.
const ERROR_LEN_MAX: usize = 900;

#[derive(Clone)]
struct ObjectStoreBucket {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    /// Set if the store is a folder.
    folder: Option<PathBuf>,
    threads: &'static Runtime,
}

/// Opens the object store of a `tieredStoreUrl`. Its query has options of the library.
pub(crate) fn open(text: &str) -> anyhow::Result<Arc<dyn Bucket>> {
    let url = Url::parse(text)?;
    let threads = threads()?;
    MemoryLimits::get().expect_segments();
    if url.scheme() == "file" {
        anyhow::ensure!(url.query().is_none(), "a folder has no options");
        let folder = url.to_file_path().ok().context("write a folder as file:///FOLDER")?;
        anyhow::ensure!(folder.is_dir(), "the folder {} does not exist", folder.display());
        let store = Arc::new(LocalFileSystem::new_with_prefix(&folder)?.with_fsync(true));
        return Ok(Arc::new(ObjectStoreBucket {
            store,
            prefix: Path::default(),
            folder: Some(folder),
            threads,
        }));
    }
    // The library has no TLS provider of its own. An error means that one is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let bucket = url.host_str().context("the URL names no bucket")?;
    // The callers repeat what fails, and need the cause before their own time limit.
    let retry =
        RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(3), ..<_>::default() };
    macro_rules! configured {
        ($builder:expr) => {{
            let mut builder = $builder.with_retry(retry);
            // Each call has its own time limit, which depends on its size.
            builder = builder.with_config("timeout".parse()?, "1h");
            for (key, value) in url.query_pairs() {
                if key.ends_with("endpoint") {
                    parse_endpoint(&value)?;
                }
                if value.starts_with("http://") {
                    builder = builder.with_config("allow_http".parse()?, "true");
                }
                builder = builder.with_config(key.parse()?, value);
            }
            builder
        }};
    }
    let store: Arc<dyn ObjectStore> = match url.scheme() {
        "s3" => {
            let builder = configured!(AmazonS3Builder::from_env().with_bucket_name(bucket));
            let asks_for_path = url.query_pairs().any(|(key, value)| {
                key.ends_with("virtual_hosted_style_request") && value == "false"
            });
            let mut builder = addressed(builder, bucket, asks_for_path)?;
            // TLS protects the content, and its hash for the signature would double the cost of a copy.
            let endpoint = builder.get_config_value(&AmazonS3ConfigKey::Endpoint);
            if endpoint.is_none_or(|it| it.starts_with("https://"))
                && !url.query_pairs().any(|(key, _)| key.ends_with("unsigned_payload"))
            {
                builder = builder.with_unsigned_payload(true);
            }
            Arc::new(builder.build()?)
        }
        "gs" => Arc::new(
            configured!(GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket)).build()?,
        ),
        "az" => Arc::new(
            configured!(MicrosoftAzureBuilder::from_env().with_container_name(bucket)).build()?,
        ),
        other => bail!("{other} is no kind of object store"),
    };
    Ok(Arc::new(ObjectStoreBucket {
        store,
        prefix: Path::from_url_path(url.path())?,
        folder: None,
        threads,
    }))
}

/// Puts the bucket into the host name if that can work, because the stores of Alibaba and Huawei refuse
/// it in the path.
fn addressed(
    builder: AmazonS3Builder,
    bucket: &str,
    asks_for_path: bool,
) -> anyhow::Result<AmazonS3Builder> {
    let Some(endpoint) = builder.get_config_value(&AmazonS3ConfigKey::Endpoint) else {
        return Ok(builder);
    };
    let (endpoint, is_in_host) = endpoint_for(&endpoint, bucket, asks_for_path)?;
    let builder =
        if endpoint.starts_with("http://") { builder.with_allow_http(true) } else { builder };
    Ok(builder.with_endpoint(endpoint).with_virtual_hosted_style_request(is_in_host))
}

/// The library would panic at its first call with any other text.
fn parse_endpoint(text: &str) -> anyhow::Result<Url> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
    };
    let url = Url::parse(text).ok().filter(is_plain);
    url.context("write the endpoint as https://HOST or http://HOST:PORT, without credentials")
}

/// The endpoint for a bucket, and whether its host name has the bucket.
fn endpoint_for(
    endpoint: &str,
    bucket: &str,
    asks_for_path: bool,
) -> anyhow::Result<(String, bool)> {
    let mut url = parse_endpoint(endpoint)?;
    // A port or a name without dots belongs to a server of one's own, which has no DNS name for buckets.
    let domain = match url.host() {
        Some(Host::Domain(name))
            if name.contains('.') && url.port().is_none() && !asks_for_path =>
        {
            name
        }
        _ => return Ok((endpoint.to_owned(), false)),
    };
    if !domain.starts_with(&format!("{bucket}.")) {
        url.set_host(Some(&format!("{bucket}.{domain}")))?;
    }
    Ok((url.as_str().trim_end_matches('/').to_owned(), true))
}

/// The calls have threads of their own, because signing a segment would stop a worker for too long.
fn threads() -> anyhow::Result<&'static Runtime> {
    static IO_RUNTIME: OnceLock<std::io::Result<Runtime>> = OnceLock::new();
    let start = || {
        Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("object-store")
            .enable_all()
            .build()
    };
    IO_RUNTIME.get_or_init(start).as_ref().map_err(|error| anyhow::anyhow!("no threads: {error}"))
}

impl ObjectStoreBucket {
    /// Runs a call on the store's threads. It ends when the result is dropped.
    fn call<T, F>(
        &self,
        path: &str,
        call: impl FnOnce(Self, Path) -> F,
    ) -> BoxFuture<Result<T, BucketError>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let path = path.split('/').fold(self.prefix.clone(), |path, part| path.join(part));
        let (call, folder, threads) = (call(self.clone(), path), self.folder.clone(), self.threads);
        let checked = async move {
            // The library would create the folder again, perhaps on the broker's own disk.
            if let Some(folder) = folder.filter(|folder| !folder.is_dir()) {
                return Err(BucketError::Refused(format!(
                    "the folder {} is gone",
                    folder.display()
                )));
            }
            call.await.map_err(bucket_error)
        };
        Box::pin(async move {
            let mut task = JoinSet::new();
            task.spawn_on(checked, threads.handle());
            match task.join_next().await {
                Some(Ok(result)) => result,
                _ => Err(BucketError::Failed("the call has panicked".to_owned())),
            }
        })
    }
}

fn bucket_error(error: Error) -> BucketError {
    let mut cause = error.to_string();
    for source in std::iter::successors(std::error::Error::source(&error), |it| it.source()) {
        let text = source.to_string();
        if !cause.contains(&text) {
            cause = format!("{cause}: {text}");
        }
    }
    let cause = cause.replace('\n', " ").chars().take(ERROR_LEN_MAX).collect();
    match error {
        Error::NotFound { .. } => BucketError::NotFound(cause),
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
            BucketError::Refused(cause)
        }
        _ => BucketError::Failed(cause),
    }
}

impl Bucket for ObjectStoreBucket {
    fn put(&self, path: &str, content: Vec<Bytes>) -> BoxFuture<Result<(), BucketError>> {
        self.call(path, |own, path| async move {
            own.store.put(&path, content.into_iter().collect()).await.map(drop)
        })
    }

    fn get(
        &self,
        path: &str,
        range: Range<u64>,
        mut room: BytesMut,
    ) -> BoxFuture<Result<Bytes, BucketError>> {
        let len = (range.end - range.start) as usize;
        self.call(path, |own, path| async move {
            let got = own.store.get_opts(&path, GetOptions::new().with_range(Some(range))).await?;
            let GetResultPayload::Stream(mut parts) = got.payload else { return got.bytes().await };
            room.reserve(len);
            while let Some(part) = parts.try_next().await? {
                room.extend_from_slice(&part[..part.len().min(len - room.len())]);
            }
            Ok(room.freeze())
        })
    }

    fn list(
        &self,
        folder: &str,
        names: Range<String>,
    ) -> BoxFuture<Result<Vec<ListedObject>, BucketError>> {
        self.call(folder, |own, folder| async move {
            let after = folder.clone().join(names.start.as_str());
            let (mut objects, mut listed) =
                (own.store.list_with_offset(Some(&folder), &after), Vec::new());
            while let Some(object) = objects.try_next().await? {
                let name = object.location.filename().unwrap_or_default().to_owned();
                if name < names.end {
                    let modified = Millis(object.last_modified.timestamp_millis());
                    listed.push(ListedObject { name, len: object.size, modified });
                } else if own.folder.is_none() {
                    // Only a folder is listed without order.
                    break;
                }
            }
            Ok(listed)
        })
    }

    fn delete(&self, path: &str) -> BoxFuture<Result<(), BucketError>> {
        self.call(path, |own, path| async move { own.store.delete(&path).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_goes_into_the_host_name_of_a_cloud() {
        for (given, asks_for_path, expected) in [
            (
                "https://oss-cn-hangzhou.aliyuncs.com",
                false,
                "https://b.oss-cn-hangzhou.aliyuncs.com",
            ),
            ("https://b.obs.example.com/", false, "https://b.obs.example.com"),
            ("https://minio.example.com", true, "https://minio.example.com"),
            ("http://minio.storage.svc:9000", false, "http://minio.storage.svc:9000"),
            ("http://10.0.0.1", false, "http://10.0.0.1"),
        ] {
            let found = endpoint_for(given, "b", asks_for_path).expect("a URL");
            assert_eq!(found, (expected.to_owned(), expected.contains("//b.")));
        }
    }

    #[test]
    fn each_kind_of_url_opens_and_a_wrong_option_is_named() {
        for url in ["s3://b/p?region=eu-west-1", "gs://b", "az://c/p?account_name=a"] {
            open(url).map(drop).expect(url);
        }
        for (url, named) in [
            ("s3://b?regoin=x", "regoin"),
            ("file:///?regoin=x", "no options"),
            ("s3://b?endpoint=localhost:9000", "http://HOST"),
            ("az://c?endpoint=http://user:word@host", "without credentials"),
        ] {
            let error = open(url).map(drop).expect_err(url);
            assert!(error.to_string().contains(named), "{error}");
        }
    }
}
