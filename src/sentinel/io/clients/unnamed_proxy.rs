//! Recognizes the transparent proxy of 0.2.0, which sets no client name, by the three requests of its poll.

#[derive(Debug, Default)]
enum Step {
    #[default]
    Other,
    /// After `SENTINEL MASTER`.
    Details,
    /// After `SENTINEL GET-MASTER-ADDR-BY-NAME` for the same group.
    Address,
    /// After `SENTINEL CLUSTER STATUS`, which the relay does not send.
    Recognized,
}

/// Follows the requests of one client.
#[derive(Debug, Default)]
pub(super) struct UnnamedProxy {
    step: Step,
    group: Vec<u8>,
}

impl UnnamedProxy {
    /// Returns true for the request that completes the first poll.
    pub(super) fn observe(&mut self, argv: &[&[u8]]) -> bool {
        self.step = match (&self.step, argv) {
            (Step::Recognized, _) => return false,
            (_, [b"SENTINEL", b"MASTER", group]) => {
                self.group.clear();
                self.group.extend_from_slice(group);
                Step::Details
            }
            (Step::Details, [b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", group]) if *group == self.group => {
                Step::Address
            }
            (Step::Address, [b"SENTINEL", b"CLUSTER", b"STATUS"]) => Step::Recognized,
            _ => Step::Other,
        };
        self.group().is_some()
    }

    /// The group that the client serves, if it is such a proxy.
    pub(super) fn group(&self) -> Option<&str> {
        matches!(self.step, Step::Recognized).then(|| std::str::from_utf8(&self.group).ok()).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DETAILS: &str = "SENTINEL MASTER jobs";
    const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME jobs";
    const CLUSTERS: &str = "SENTINEL CLUSTER STATUS";

    /// The group, and how often it was reported.
    fn observed(requests: &[&str]) -> (Option<String>, usize) {
        let (mut client, mut reports) = (UnnamedProxy::default(), 0);
        for request in requests {
            reports += usize::from(client.observe(&Vec::from_iter(request.split(' ').map(str::as_bytes))));
        }
        (client.group().map(str::to_owned), reports)
    }

    #[test]
    fn only_the_poll_of_a_transparent_proxy_is_recognized() {
        let polls = [DETAILS, ADDRESS, CLUSTERS, "SENTINEL REPLICAS jobs", DETAILS, ADDRESS, CLUSTERS];
        assert_eq!(observed(&polls), (Some("jobs".to_owned()), 1));
        assert_eq!(observed(&[DETAILS, ADDRESS, DETAILS, ADDRESS]), (None, 0));
        assert_eq!(observed(&[DETAILS, CLUSTERS]), (None, 0));
        assert_eq!(observed(&["SENTINEL MASTER cache", ADDRESS, CLUSTERS]), (None, 0));
    }
}
