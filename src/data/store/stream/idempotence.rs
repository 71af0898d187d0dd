//! What `XADD ... IDMP` remembers to detect a repeated message: for each producer, its latest idempotent IDs
//! and the entries that they created. Records are limited in number per producer and in age. The age of a
//! record is that of its entry ID.

use super::id::StreamId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// How long and how many records are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdempotenceSettings {
    pub duration_s: u32,
    /// Records per producer.
    pub max_size: u16,
}

impl IdempotenceSettings {
    pub(crate) const DEFAULT: Self = IdempotenceSettings { duration_s: 100, max_size: 100 };
    pub(crate) const DURATION_S_MAX: u32 = 86_400;
    pub(crate) const SIZE_MAX: u16 = 10_000;

    /// Returns `None` if a value is out of range.
    pub(crate) fn new(duration_s: u64, max_size: u64) -> Option<Self> {
        let duration_s = u32::try_from(duration_s).ok().filter(|s| (1..=Self::DURATION_S_MAX).contains(s))?;
        let max_size = u16::try_from(max_size).ok().filter(|size| (1..=Self::SIZE_MAX).contains(size))?;
        Some(IdempotenceSettings { duration_s, max_size })
    }
}

/// The totals that XINFO STREAM reports as `iids-added` and `iids-duplicates`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IdempotenceCounters {
    pub(crate) added: u64,
    pub(crate) duplicates: u64,
}

/// Estimated memory of a record or a producer, apart from its name.
const RECORD_BYTES: usize = 80;
const PRODUCER_BYTES: usize = 512;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Producer {
    /// Idempotent IDs in the order in which they were recorded.
    order: VecDeque<Arc<[u8]>>,
    entries: BTreeMap<Arc<[u8]>, StreamId>,
}

impl Producer {
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    /// Idempotent IDs with their entry IDs, oldest first.
    pub(crate) fn records(&self) -> impl Iterator<Item = (&Arc<[u8]>, StreamId)> {
        self.order.iter().filter_map(|iid| Some((iid, *self.entries.get(iid)?)))
    }

    fn oldest_ms(&self) -> Option<u64> {
        self.records().next().map(|(_, id)| id.ms)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Records {
    producers: BTreeMap<Arc<[u8]>, Producer>,
    /// Producers by the time of their oldest record, so that expiry visits only those that are due.
    by_age: BTreeSet<(u64, Arc<[u8]>)>,
    len: usize,
    bytes: usize,
    counters: IdempotenceCounters,
}

impl Records {
    /// Removes a producer from both indexes, for a change that [`Self::attach`] completes.
    fn detach(&mut self, name: &[u8]) -> (Arc<[u8]>, Producer) {
        let Some((name, producer)) = self.producers.remove_entry(name) else {
            return (name.into(), Producer::default());
        };
        self.by_age.remove(&(producer.oldest_ms().unwrap_or(0), Arc::clone(&name)));
        self.len -= producer.len();
        self.bytes -= PRODUCER_BYTES + name.len();
        (name, producer)
    }

    /// Adds a producer to both indexes, unless it has no records left.
    fn attach(&mut self, name: Arc<[u8]>, producer: Producer) {
        let Some(oldest_ms) = producer.oldest_ms() else { return };
        self.len += producer.len();
        self.bytes += PRODUCER_BYTES + name.len();
        self.by_age.insert((oldest_ms, Arc::clone(&name)));
        self.producers.insert(name, producer);
    }

    fn remove_record(&mut self, producer: &mut Producer, index: usize) {
        if let Some(iid) = producer.order.remove(index) {
            producer.entries.remove(&iid);
            self.bytes -= RECORD_BYTES + iid.len();
        }
    }
}

/// Where a stream's settings come from.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Settings {
    /// The stream was loaded without settings, so the server's current ones apply.
    #[default]
    Server,
    /// The server's settings at the time they were first needed. They alone need no newer file format.
    Inherited(u32, u16),
    Own(u32, u16),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Idempotence {
    settings: Settings,
    records: Option<Box<Records>>,
}

impl Idempotence {
    /// The stream's settings, or `None` if those of the server apply.
    pub(crate) fn settings(&self) -> Option<IdempotenceSettings> {
        match self.settings {
            Settings::Server => None,
            Settings::Inherited(duration_s, max_size) | Settings::Own(duration_s, max_size) => {
                Some(IdempotenceSettings { duration_s, max_size })
            }
        }
    }

    /// Keeps `server` as the stream's settings if it has none yet. Returns the stream's settings.
    pub(crate) fn inherit(&mut self, server: IdempotenceSettings) -> IdempotenceSettings {
        if self.settings == Settings::Server {
            self.settings = Settings::Inherited(server.duration_s, server.max_size);
        }
        self.settings().unwrap_or(server)
    }

    /// Sets the stream's settings. As in Redis, a change drops all records. Settings that are the default
    /// both here and on an unconfigured server do not have to be stored, so they are not the stream's own.
    pub(crate) fn configure(&mut self, settings: IdempotenceSettings, server: IdempotenceSettings) {
        if self.inherit(server) != settings
            && let Some(records) = &mut self.records
        {
            **records = Records { counters: records.counters, ..Records::default() };
        }
        let IdempotenceSettings { duration_s, max_size } = settings;
        self.settings = if settings == server && settings == IdempotenceSettings::DEFAULT {
            Settings::Inherited(duration_s, max_size)
        } else {
            Settings::Own(duration_s, max_size)
        };
    }

    /// A copy of the settings alone.
    pub(crate) fn without_records(&self) -> Idempotence {
        Idempotence { settings: self.settings, records: None }
    }

    /// Whether there is anything that a format without idempotence would lose, apart from the counters.
    pub(crate) fn is_used(&self) -> bool {
        matches!(self.settings, Settings::Own(..)) || self.record_count() > 0
    }

    pub(crate) fn record_count(&self) -> usize {
        self.records.as_ref().map_or(0, |records| records.len)
    }

    pub(crate) fn producer_count(&self) -> usize {
        self.records.as_ref().map_or(0, |records| records.producers.len())
    }

    /// Producers in the order of their names.
    pub(crate) fn producers(&self) -> impl Iterator<Item = (&Arc<[u8]>, &Producer)> {
        self.records.iter().flat_map(|records| &records.producers)
    }

    pub(crate) fn counters(&self) -> IdempotenceCounters {
        self.records.as_ref().map(|records| records.counters).unwrap_or_default()
    }

    pub(crate) fn set_counters(&mut self, counters: IdempotenceCounters) {
        if counters != self.counters() {
            self.records.get_or_insert_default().counters = counters;
        }
    }

    /// The entry that this message created, if it is still recorded.
    pub(crate) fn find(&self, producer: &[u8], iid: &[u8]) -> Option<StreamId> {
        self.records.as_ref()?.producers.get(producer)?.entries.get(iid).copied()
    }

    /// Records a message, replacing an older record of it. Evicts the producer's oldest record at the limit.
    pub(crate) fn record(&mut self, producer: &[u8], iid: &[u8], id: StreamId) {
        let max_size = usize::from(self.inherit(IdempotenceSettings::DEFAULT).max_size);
        let records = self.records.get_or_insert_default();
        let (name, mut producer) = records.detach(producer);
        if producer.entries.contains_key(iid)
            && let Some(index) = producer.order.iter().position(|old| **old == *iid)
        {
            records.remove_record(&mut producer, index);
        }
        if producer.len() >= max_size {
            records.remove_record(&mut producer, 0);
        }
        let iid: Arc<[u8]> = iid.into();
        records.bytes += RECORD_BYTES + iid.len();
        records.counters.added = records.counters.added.saturating_add(1);
        producer.order.push_back(Arc::clone(&iid));
        producer.entries.insert(iid, id);
        records.attach(name, producer);
    }

    fn duration_ms(&self) -> u64 {
        u64::from(self.settings().unwrap_or(IdempotenceSettings::DEFAULT).duration_s) * 1000
    }

    /// The time at which the next record expires.
    pub(crate) fn next_expiry_ms(&self) -> Option<u64> {
        let (oldest_ms, _) = self.records.as_ref()?.by_age.first()?;
        Some(oldest_ms.saturating_add(self.duration_ms()))
    }

    /// Removes up to `limit` expired records and returns how many it removed.
    pub(crate) fn expire(&mut self, now_ms: u64, limit: usize) -> usize {
        let cutoff_ms = now_ms.checked_sub(self.duration_ms());
        let (Some(records), Some(cutoff_ms)) = (&mut self.records, cutoff_ms) else { return 0 };
        let mut removed = 0;
        while removed < limit
            && let Some((_, name)) = records.by_age.first().filter(|(ms, _)| *ms <= cutoff_ms).cloned()
        {
            let (name, mut producer) = records.detach(&name);
            while removed < limit && producer.oldest_ms().is_some_and(|ms| ms <= cutoff_ms) {
                records.remove_record(&mut producer, 0);
                removed += 1;
            }
            records.attach(name, producer);
        }
        removed
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.records.as_ref().map_or(0, |records| size_of::<Records>() + records.bytes)
    }
}
