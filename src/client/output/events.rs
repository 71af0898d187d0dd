//! Formats committed events as lines.

pub(crate) use crate::base::model::event_cursor::EventCursor;

use crate::base::model::event::{Event, Severity};
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use std::time::SystemTime;

/// `12:00:01.042Z  +switch-master  mymaster ...`
pub(crate) fn line(event: &Event) -> String {
    let name = event.kind.name();
    format!("{}  {name:<24} {}", clock(event.at_ms), event.payload)
}

pub(crate) fn is_warning(event: &Event) -> bool {
    event.kind.row().severity == Severity::Warning
}

/// Formats Unix milliseconds as a UTC time of day, with the date if it is not today.
pub(crate) fn clock(unix_ms: u64) -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    format_time(unix_ms, u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
}

fn format_time(unix_ms: u64, now_ms: u64) -> String {
    const DAY_MS: u64 = 24 * 3600 * 1000;
    let text = calendar::rfc3339(Wall(unix_ms));
    let (date, time) = (text.get(..10).unwrap_or_default(), text.get(11..19).unwrap_or_default());
    let time = format!("{time}.{:03}Z", unix_ms % 1000);
    if unix_ms / DAY_MS == now_ms / DAY_MS { time } else { format!("{date} {time}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::event::EventKind;
    use crate::base::model::status::Status;

    fn event(id: u64) -> Event {
        Event {
            id,
            at_ms: 1_700_000_000_042,
            kind: EventKind::SwitchMaster,
            group: "m".into(),
            epoch: 1,
            instance: None,
            payload: "m 127.0.0.1 1 127.0.0.1 2".into(),
            details: Vec::new(),
        }
    }

    #[test]
    fn each_event_is_reported_once_even_if_a_sentinel_lags() {
        let with =
            |ids: &[u64]| Status { events: ids.iter().map(|&id| event(id)).collect(), ..Status::default() };
        let mut cursor = EventCursor::from_now(&with(&[1, 2]));
        let ids = |events: Vec<&Event>| events.iter().map(|event| event.id).collect::<Vec<_>>();
        assert_eq!(ids(cursor.take_new(&with(&[1, 2, 3, 4]))), [3, 4]);
        assert!(cursor.take_new(&with(&[1, 2, 3])).is_empty());
        assert_eq!(ids(cursor.take_new(&with(&[3, 4, 5]))), [5]);
    }

    #[test]
    fn lines_show_date_only_if_not_today() {
        assert!(
            line(&event(1)).ends_with("22:13:20.042Z  +switch-master           m 127.0.0.1 1 127.0.0.1 2")
        );
        let at = event(1).at_ms;
        assert_eq!(format_time(at, at + 3_600_000), "22:13:20.042Z");
        assert_eq!(format_time(at, at + 2 * 3_600_000), "2023-11-14 22:13:20.042Z");
    }
}
