//! The sequential specification of one key: what each command returns and how it changes the key.

use crate::simulation::cluster::Key;

/// Servers keep expiry times in whole milliseconds.
const EXPIRY_ROUNDING_US: u64 = 2_000;

/// How clients use a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    Register,
    /// A register whose values expire.
    ExpiringRegister,
    Lock,
    Counter,
    /// A list that only grows.
    List,
    /// A list with blocking consumers.
    Queue,
}

impl KeyType {
    pub fn of(key: Key) -> Self {
        use KeyType::{Counter, ExpiringRegister, List, Lock, Queue, Register};
        [Register, ExpiringRegister, Lock, Counter, List, Queue][key % 6]
    }

    /// A lock outlasts a failover, so that its loss lets a second client acquire it.
    pub fn ttl_ms(self) -> Option<u64> {
        match self {
            KeyType::ExpiringRegister => Some(120),
            KeyType::Lock => Some(1_500),
            _ => None,
        }
    }
}

/// Every argument is unique in its world, except that `Release` repeats the token of an `Acquire`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Returns all values of the key.
    Read,
    /// Returns 1.
    Set(u64),
    /// Sets the value and returns the previous one, if any.
    Swap(u64),
    /// Sets the value if the key is absent. Returns 1 if it did, or else 0.
    Acquire(u64),
    /// Deletes the key if it has this value. Returns 1 if it did, or else 0.
    Release(u64),
    /// Returns the new count.
    Increment,
    /// Appends the value and returns the new length.
    Push(u64),
    /// Removes and returns the first value, if any.
    Pop,
}

/// A reply as a list of numbers. Nil is the empty list.
pub type Output = Vec<u64>;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct State {
    pub values: Vec<u64>,
    /// The earliest and the latest time at which the key can expire. Clients know only that the server computed
    /// the time between a request and its reply.
    expiry_us: Option<(u64, u64)>,
}

impl State {
    /// The state that a read has returned. A read does not tell when the key expires.
    pub fn observed(key_type: KeyType, values: &[u64]) -> Self {
        let can_expire = key_type.ttl_ms().is_some() && !values.is_empty();
        State { values: values.to_vec(), expiry_us: can_expire.then_some((0, u64::MAX)) }
    }

    /// The states that a command can find if it takes effect between these times.
    pub fn with_expiry(&self, from_us: u64, until_us: u64) -> impl Iterator<Item = State> {
        let may_exist = self.expiry_us.is_none_or(|(_, latest_us)| from_us <= latest_us);
        let may_be_expired = self.expiry_us.is_some_and(|(earliest_us, _)| earliest_us <= until_us);
        may_exist.then(|| self.clone()).into_iter().chain(may_be_expired.then(State::default))
    }

    /// Executes a command that was sent at `start_us` and took effect by `end_us`.
    pub fn apply(&mut self, key_type: KeyType, command: Command, start_us: u64, end_us: u64) -> Output {
        let with_value = |value: u64| State {
            values: vec![value],
            expiry_us: key_type.ttl_ms().map(|ttl_ms| {
                let ttl_us = ttl_ms * 1_000;
                (start_us + ttl_us - EXPIRY_ROUNDING_US, end_us.saturating_add(ttl_us + EXPIRY_ROUNDING_US))
            }),
        };
        match command {
            Command::Read => self.values.clone(),
            Command::Swap(value) => std::mem::replace(self, with_value(value)).values,
            Command::Acquire(_) if !self.values.is_empty() => vec![0],
            Command::Set(value) | Command::Acquire(value) => {
                *self = with_value(value);
                vec![1]
            }
            Command::Release(token) if self.values != [token] => vec![0],
            Command::Release(_) => {
                *self = State::default();
                vec![1]
            }
            Command::Increment => {
                self.values = vec![self.values.first().map_or(1, |count| count + 1)];
                self.values.clone()
            }
            Command::Push(value) => {
                self.values.push(value);
                vec![self.values.len() as u64]
            }
            Command::Pop => self.values.drain(..self.values.len().min(1)).collect(),
        }
    }
}
