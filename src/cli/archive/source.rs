//! The arguments that select an archive to read.

use crate::archive::io::options::{IdentityOptions, LocationParser};
use crate::archive::io::read::{Archive, ReadError, Source};
use crate::archive::io::store::{Identities, Location, Store};
use crate::client::Failure;

#[derive(clap::Args, Debug)]
pub(crate) struct SourceOptions {
    /// The archive: s3://BUCKET/PREFIX, file:///PATH or the path of a directory
    #[arg(value_name = "URL", value_parser = LocationParser)]
    url: Location,
    /// The group or cluster, if the archive holds several
    #[arg(long, visible_alias = "archive-name")]
    name: Option<String>,
    #[command(flatten)]
    identity: IdentityOptions,
}

impl SourceOptions {
    pub(crate) fn open(&self) -> Result<Source, Failure> {
        let (store, identities) = self.access()?;
        Ok(Source::open(store, identities, self.name.as_deref())?)
    }

    pub(crate) fn open_all(&self) -> Result<Vec<Archive>, Failure> {
        let (store, identities) = self.access()?;
        let sources = Source::open_all(store, identities, self.name.as_deref())?;
        Ok(sources.iter().map(Source::list).collect::<Result<_, _>>()?)
    }

    fn access(&self) -> Result<(Store, Identities), Failure> {
        let store = Store::open(&self.url).map_err(|error| Failure::usage(error.to_string()))?;
        Ok((store, self.identity.identities().map_err(Failure::usage)?))
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        if error.is_usage() { Failure::usage(error.to_string()) } else { Failure::new(error.to_string()) }
    }
}
