//! Where an archive's objects are kept: an S3 bucket or a directory, with optional encryption.
//!
//! - An object appears completely and durably, or not at all.
//! - Names are relative to the archive's URL, and listings are sorted by name.
//! - Every call blocks, so none may be made from an async task. S3 calls retry for a limited time.

mod directory;
mod encryption;
mod error;
mod location;
mod s3;
mod s3_connector;
mod s3_errors;
mod s3_settings;
mod staged_file;
mod storage_id;
#[cfg(test)]
mod tests;

pub(crate) use encryption::{DecryptError, Identities, Recipients};
pub(crate) use error::{StoreError, StoreErrorKind};
pub(crate) use location::Location;
pub(crate) use storage_id::StorageId;

use bytes::Bytes;
use std::io::{self, Read, Write};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) name: String,
    pub(crate) size: u64,
}

pub(crate) type Listing = Box<dyn Iterator<Item = Result<Object, StoreError>> + Send>;

/// The operations of [`Store`], for valid names.
trait Backend: Send + Sync {
    fn upload(&self, name: &str) -> Result<Box<dyn PartialObject>, StoreError>;
    fn get(&self, name: &str) -> Result<Download, StoreError>;
    fn list(&self, directory: &str, after: Option<&str>) -> Listing;
    fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError>;
    fn delete(&self, names: &[String]) -> Result<(), StoreError>;
}

/// An object that is being written. Dropping it discards the content.
trait PartialObject: Send {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StoreError>;
    fn publish(self: Box<Self>) -> Result<(), StoreError>;
}

#[derive(Clone)]
pub(crate) struct Store {
    location: Location,
    backend: Arc<dyn Backend>,
}

impl Store {
    /// Checks the configuration without contacting the store.
    pub(crate) fn open(location: &Location) -> Result<Store, StoreError> {
        let backend: Arc<dyn Backend> = match location {
            Location::Directory(root) => Arc::new(directory::Directory::new(root)),
            Location::S3 { bucket, prefix } => {
                let opened = s3::Bucket::open(bucket, prefix, &s3_settings::Settings::from_environment());
                Arc::new(
                    opened
                        .map_err(|cause| StoreError::new(StoreErrorKind::Refused, "use", location, cause))?,
                )
            }
        };
        Ok(Store { location: location.clone(), backend })
    }

    pub(crate) fn location(&self) -> &Location {
        &self.location
    }

    /// Replaces an existing object, so a call whose outcome is unknown can be repeated.
    pub(crate) fn put(&self, name: &str, content: Bytes) -> Result<(), StoreError> {
        let mut object = self.backend.upload(self.checked(name)?)?;
        object.append(&content)?;
        object.publish()
    }

    pub(crate) fn upload(&self, name: &str) -> Result<Upload, StoreError> {
        Ok(Upload { object: Ok(self.backend.upload(self.checked(name)?)?), size: 0 })
    }

    pub(crate) fn get(&self, name: &str) -> Result<Download, StoreError> {
        self.backend.get(self.checked(name)?)
    }

    /// The objects at any depth under `directory` whose full name is greater than `after`.
    pub(crate) fn list(&self, directory: &str, after: Option<&str>) -> Listing {
        match self.checked_directory(directory) {
            Ok(directory) => self.backend.list(directory, after),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    /// The last components of the directories directly under `directory`.
    pub(crate) fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let mut names = self.backend.directories(self.checked_directory(directory)?)?;
        names.sort_unstable();
        Ok(names)
    }

    /// Deletes in no particular order. A missing object is not an error.
    pub(crate) fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        names.iter().try_for_each(|name| self.checked(name).map(drop))?;
        self.backend.delete(names)
    }

    fn checked<'a>(&self, name: &'a str) -> Result<&'a str, StoreError> {
        if is_object_name(name) {
            return Ok(name);
        }
        let cause = format!("{name:?} is not a valid object name");
        Err(StoreError::new(StoreErrorKind::Refused, "use", &self.location, cause))
    }

    fn checked_directory<'a>(&self, directory: &'a str) -> Result<&'a str, StoreError> {
        if directory.is_empty() { Ok(directory) } else { self.checked(directory.trim_end_matches('/')) }
    }
}

/// Excludes names that leave the archive, and hidden files such as those that are still being written.
fn is_object_name(name: &str) -> bool {
    name.split('/').all(|part| !part.is_empty() && !part.starts_with('.')) && !name.contains(char::is_control)
}

/// Writes an object with bounded memory. The object appears only with [`Upload::finish`].
pub(crate) struct Upload {
    /// The first error is final, because continuing could publish an object with a part missing.
    object: Result<Box<dyn PartialObject>, StoreError>,
    size: u64,
}

impl Upload {
    /// Returns the object's size.
    pub(crate) fn finish(self) -> Result<u64, StoreError> {
        self.object?.publish()?;
        Ok(self.size)
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let object = self.object.as_mut().map_err(|error| error.clone())?;
        if let Err(error) = object.append(bytes) {
            self.object = Err(error.clone());
            return Err(error.into());
        }
        self.size += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads an object. Its errors contain a [`StoreError`].
pub(crate) struct Download {
    content: Box<dyn Read + Send>,
    size: u64,
}

impl Download {
    pub(crate) fn size(&self) -> u64 {
        self.size
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.content.read(buffer)
    }
}
