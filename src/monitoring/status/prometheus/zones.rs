//! The metrics of the forecast and of the standby site.

use super::Metrics;
use crate::base::model::status::Status;

pub(super) fn zones(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let verdicts =
        status.tolerance.iter().flat_map(|it| [("host", Some(it.any_host)), ("zone", it.any_zone)]);
    m.gauge(
        "vedette_survives_loss",
        "1 if the fleet would survive the loss of any one host, or of any one zone.",
        ["kind"],
        verdicts.filter_map(|(kind, survives)| Some(([kind.to_owned()], f64::from(survives?)))),
    )?;
    let critical = status.tolerance.iter().flat_map(|it| &it.critical);
    m.gauge(
        "vedette_single_point_of_failure",
        "1 for a host or zone whose loss the fleet would not survive; absent for the others.",
        ["kind", "name"],
        critical.map(|place| ([place.kind.name().to_owned(), place.name.clone()], 1.0)),
    )?;
    let lags =
        status.groups.iter().flat_map(|group| {
            group.replicas.iter().filter(|it| it.standby).filter_map(|it| {
                Some(([group.name.clone(), it.address.to_string()], it.lag_ms? as f64 / 1000.0))
            })
        });
    m.gauge(
        "vedette_standby_lag_seconds",
        "Age of the oldest observed write that a standby replica lacks.",
        ["group", "address"],
        lags,
    )
}
