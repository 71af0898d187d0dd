//! The store behind `s3://` URLs: blocking calls over the async client of `object_store`.
//!
//! Object Lock requires a checksum header that some services refuse, and some services have no bulk deletion. Requests
//! therefore start with the library's defaults, and change only after the service has refused one.

use super::s3_settings::Settings;
use super::{
    Backend, Download, Listing, Object, PartialObject, StoreError, StoreErrorKind, is_object_name, s3_errors,
};
use bytes::{Buf, Bytes};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{
    GetOptions, GetRange, MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload, PutPayloadMut,
};
use std::io::{self, Read};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

const PART_BYTES: usize = 8 << 20;
/// An object up to this size is sent again if its first request takes longer than `SMALL_OBJECT_WAIT`.
const SMALL_OBJECT_BYTES: usize = 2 << 20;
const SMALL_OBJECT_WAIT: Duration = Duration::from_secs(2);
const BLOCK_BYTES: usize = 64 << 10;
/// How long a failed or dropped upload waits for the abort, which then continues in the background.
const ABORT_WAIT: Duration = Duration::from_secs(2);

/// Has a worker thread, so that one part is sent while the caller produces the next.
static RUNTIME: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).thread_name("s3").enable_all().build());

#[derive(Clone)]
pub(super) struct Bucket {
    client: AmazonS3,
    /// Each is set once it has succeeded with a request that the service refused from `client`.
    checksum_client: Arc<OnceLock<AmazonS3>>,
    single_delete_client: Arc<OnceLock<AmazonS3>>,
    runtime: &'static Runtime,
    settings: Arc<Settings>,
    name: String,
    /// Empty, or ends with a slash.
    prefix: String,
}

impl Bucket {
    pub(super) fn open(name: &str, prefix: &str, settings: &Settings) -> Result<Bucket, String> {
        Ok(Bucket {
            client: settings.client(name)?,
            checksum_client: Arc::default(),
            single_delete_client: Arc::default(),
            runtime: RUNTIME.as_ref().map_err(ToString::to_string)?,
            settings: Arc::new(settings.clone()),
            name: name.to_owned(),
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
        })
    }

    fn path(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{name}", self.prefix))
            .map_err(|error| StoreError::new(StoreErrorKind::Refused, "use", name, error))
    }

    fn run<T>(
        &self,
        action: &str,
        path: &Path,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        let url = || format!("s3://{}/{path}", self.name);
        self.runtime.block_on(async {
            // The credentials are cached. Asking first keeps their failure from looking like an outage of S3.
            let credentials = self.client.credentials().get_credential().await;
            credentials.map_err(|error| s3_errors::no_credentials(&self.settings, &url(), &error))?;
            request.await.map_err(|error| s3_errors::explain(&self.settings, action, &url(), &error))
        })
    }

    /// Sends an upload's first request with content, and repeats it with a checksum if the bucket requires one.
    async fn with_checksum_if_needed<T, F>(&self, request: impl Fn(AmazonS3) -> F) -> object_store::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        if let Some(client) = self.checksum_client.get() {
            return request(client.clone()).await;
        }
        let error = match request(self.client.clone()).await {
            Err(error) if s3_errors::needs_checksum(&error) => error,
            result => return result,
        };
        let client = self.client_with("AWS_CHECKSUM_ALGORITHM", "sha256").ok_or(error)?;
        let output = request(client.clone()).await?;
        let _ = self.checksum_client.set(client);
        Ok(output)
    }

    fn client_with(&self, variable: &str, value: &str) -> Option<AmazonS3> {
        self.settings.client_with(&self.name, &self.client, variable, value)
    }

    async fn put(&self, path: &Path, content: PutPayload) -> object_store::Result<()> {
        let request = |client: AmazonS3| {
            let content = content.clone();
            async move {
                // Segments are stored in order, so one stalled request would hold back all later writes.
                let is_small = content.content_length() <= SMALL_OBJECT_BYTES;
                let limit = if is_small { SMALL_OBJECT_WAIT } else { Duration::MAX };
                match tokio::time::timeout(limit, client.put(path, content.clone())).await {
                    Ok(result) => result.map(drop),
                    Err(_) => client.put(path, content).await.map(drop),
                }
            }
        };
        let result = self.with_checksum_if_needed(request).await;
        // After a lost response, a bucket that forbids overwriting would refuse the repeated request forever.
        if result.as_ref().is_err_and(s3_errors::is_refusal) && self.holds(path, content).await {
            return Ok(());
        }
        result
    }

    async fn holds(&self, path: &Path, content: PutPayload) -> bool {
        let Ok(stored) = self.client.get(path).await else { return false };
        let content = Bytes::from(content);
        stored.meta.size == content.len() as u64 && stored.bytes().await.is_ok_and(|bytes| bytes == content)
    }

    /// Returns a client that deletes one object per request if the objects must be deleted that way.
    async fn try_bulk_delete(&self, paths: &[Path]) -> object_store::Result<Option<AmazonS3>> {
        if let Some(client) = self.single_delete_client.get() {
            return Ok(Some(client.clone()));
        }
        let mut results = delete_stream(&self.client, paths);
        while let Some(result) = results.next().await {
            let Err(error) = result else { continue };
            if s3_errors::needs_single_deletes(&error)
                && let Some(client) = self.client_with("AWS_DISABLE_BULK_DELETE", "true")
            {
                return Ok(Some(client));
            }
            if !s3_errors::is_missing(&error) {
                return Err(error);
            }
        }
        Ok(None)
    }

    fn listing(self, directory: &str, after: Option<&str>) -> Result<Listing, StoreError> {
        let path = self.path(directory)?;
        let after = after.unwrap_or_default().to_owned();
        let objects = match after.as_str() {
            "" => self.client.list(Some(&path)),
            after => self.client.list_with_offset(Some(&path), &self.path(after)?),
        };
        let mut objects = objects.fuse();
        let mut next = move || -> Result<Option<Object>, StoreError> {
            while let Some(object) = self.run("list", &path, objects.try_next())? {
                let name = object.location.as_ref().strip_prefix(&self.prefix).unwrap_or_default();
                if is_object_name(name) && name > after.as_str() {
                    return Ok(Some(Object { name: name.to_owned(), size: object.size }));
                }
            }
            Ok(None)
        };
        Ok(Box::new(std::iter::from_fn(move || next().transpose())))
    }
}

impl Backend for Bucket {
    fn upload(&self, name: &str) -> Result<Box<dyn PartialObject>, StoreError> {
        Ok(Box::new(ObjectWriter {
            bucket: self.clone(),
            path: self.path(name)?,
            buffer: empty_buffer(),
            multipart: None,
            in_flight: None,
            parts: 0,
        }))
    }

    fn get(&self, name: &str) -> Result<Download, StoreError> {
        let path = self.path(name)?;
        let response = self.run("read", &path, self.client.get(&path))?;
        let size = response.meta.size;
        let reader = ObjectReader {
            bucket: self.clone(),
            path,
            e_tag: response.meta.e_tag.clone(),
            body: response.into_stream().fuse(),
            chunk: Bytes::new(),
            size,
            received: 0,
            resumed_at: None,
        };
        Ok(Download { content: Box::new(reader), size })
    }

    fn list(&self, directory: &str, after: Option<&str>) -> Listing {
        self.clone().listing(directory, after).unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))
    }

    fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let path = self.path(directory)?;
        let listed = self.run("list", &path, self.client.list_with_delimiter(Some(&path)))?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.filter(|name| is_object_name(name)).map(str::to_owned).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let paths = names.iter().map(|name| self.path(name)).collect::<Result<Vec<_>, _>>()?;
        let Some(first) = paths.first() else { return Ok(()) };
        let Some(client) = self.run("delete", first, self.try_bulk_delete(&paths))? else { return Ok(()) };
        let mut results = delete_stream(&client, &paths).fuse();
        for path in &paths {
            match self.run("delete", path, results.try_next()) {
                Err(error) if error.kind() != StoreErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        let _ = self.single_delete_client.set(client);
        Ok(())
    }
}

fn delete_stream(client: &AmazonS3, paths: &[Path]) -> BoxStream<'static, object_store::Result<Path>> {
    let paths: Vec<object_store::Result<Path>> = paths.iter().cloned().map(Ok).collect();
    client.delete_stream(stream::iter(paths).boxed())
}

async fn start_multipart(
    client: AmazonS3,
    path: &Path,
    first_part: PutPayload,
) -> object_store::Result<Box<dyn MultipartUpload>> {
    let mut multipart = client.put_multipart(path).await?;
    let sent = multipart.put_part(first_part).await;
    if let Err(error) = sent {
        abort(multipart).await;
        return Err(error);
    }
    Ok(multipart)
}

/// S3 keeps and charges for the parts of an upload until it is aborted.
async fn abort(mut multipart: Box<dyn MultipartUpload>) {
    let task = tokio::spawn(async move { multipart.abort().await });
    let _ = tokio::time::timeout(ABORT_WAIT, task).await;
}

/// Holds at most two parts: one that is being sent and one that is being filled.
struct ObjectWriter {
    bucket: Bucket,
    path: Path,
    buffer: PutPayloadMut,
    /// Begins with the first full part. A smaller object needs only one request.
    multipart: Option<Box<dyn MultipartUpload>>,
    in_flight: Option<AbortOnDropHandle<object_store::Result<()>>>,
    parts: usize,
}

fn empty_buffer() -> PutPayloadMut {
    PutPayloadMut::new().with_block_size(BLOCK_BYTES)
}

/// S3 accepts 10,000 parts, and the size is not known in advance, so parts grow after about 40 GB.
pub(super) fn part_bytes(index: usize) -> usize {
    PART_BYTES << (index / 1000).saturating_sub(4).min(5)
}

impl ObjectWriter {
    fn take_buffer(&mut self) -> PutPayload {
        std::mem::replace(&mut self.buffer, empty_buffer()).freeze()
    }

    fn send_part(&mut self) -> Result<(), StoreError> {
        self.wait_for_part()?;
        let part = self.take_buffer();
        let ObjectWriter { bucket, path, multipart, in_flight, .. } = &mut *self;
        if let Some(multipart) = multipart {
            *in_flight = Some(AbortOnDropHandle::new(bucket.runtime.spawn(multipart.put_part(part))));
        } else {
            // The first part is awaited, because a bucket that requires a checksum refuses only the parts, and the
            // upload must then start again.
            let path: &Path = path;
            let request = |client: AmazonS3| start_multipart(client, path, part.clone());
            *multipart = Some(bucket.run("write", path, bucket.with_checksum_if_needed(request))?);
        }
        self.parts += 1;
        Ok(())
    }

    fn wait_for_part(&mut self) -> Result<(), StoreError> {
        let Some(task) = self.in_flight.take() else { return Ok(()) };
        self.bucket.run("write", &self.path, async { task.await? })
    }
}

impl PartialObject for ObjectWriter {
    fn append(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            if self.buffer.content_length() == part_bytes(self.parts) {
                self.send_part()?;
            }
            let room = part_bytes(self.parts) - self.buffer.content_length();
            let (fitting, rest) = bytes.split_at(room.min(bytes.len()));
            self.buffer.extend_from_slice(fitting);
            bytes = rest;
        }
        Ok(())
    }

    fn publish(mut self: Box<Self>) -> Result<(), StoreError> {
        self.wait_for_part()?;
        let rest = self.take_buffer();
        let ObjectWriter { bucket, path, multipart, .. } = &mut *self;
        match multipart {
            Some(multipart) => {
                bucket.run("write", path, multipart.put_part(rest))?;
                bucket.run("write", path, multipart.complete())?;
            }
            None => bucket.run("write", path, bucket.put(path, rest))?,
        }
        self.multipart = None;
        Ok(())
    }
}

impl Drop for ObjectWriter {
    fn drop(&mut self) {
        self.in_flight = None;
        if let Some(multipart) = self.multipart.take() {
            self.bucket.runtime.block_on(abort(multipart));
        }
    }
}

/// Resumes a broken download for as long as it makes progress. The library resumes only within the retry
/// timeout, counted from the start of the download.
struct ObjectReader {
    bucket: Bucket,
    path: Path,
    e_tag: Option<String>,
    body: stream::Fuse<BoxStream<'static, object_store::Result<Bytes>>>,
    chunk: Bytes,
    size: u64,
    received: u64,
    resumed_at: Option<u64>,
}

impl ObjectReader {
    fn next_chunk(&mut self) -> Result<Bytes, StoreError> {
        let ObjectReader { bucket, path, .. } = self;
        loop {
            let cut_short =
                || object_store::Error::Generic { store: "S3", source: "the response ended early".into() };
            let chunk = bucket.run("read", path, async { self.body.try_next().await?.ok_or_else(cut_short) });
            if chunk.is_ok() || self.resumed_at.replace(self.received) == Some(self.received) {
                return chunk;
            }
            let rest = GetOptions::default().with_range(Some(GetRange::Offset(self.received)));
            let request = bucket.client.get_opts(path, rest.with_if_match(self.e_tag.clone()));
            self.body = bucket.run("read", path, request)?.into_stream().fuse();
        }
    }
}

impl Read for ObjectReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() && self.received < self.size {
            self.chunk = self.next_chunk()?;
            self.received += self.chunk.len() as u64;
        }
        let count = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
