//! Recognizes the variables that Kubernetes and Docker links inject for a service. A service named
//! `vedette-sentinel` gives them the prefix of a sentinel's settings.

/// `name` is the variable's name without the daemon's prefix.
pub(super) fn is_injected(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_port_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    (words.last() == Some(&"PORT") && is_port_url)
        || words.windows(2).any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]) && !name.contains("__"))
        || words.windows(3).any(|three| matches!(three, ["PORT", _, "TCP" | "UDP" | "SCTP"]))
        // Docker also passes the link's name and the other container's environment.
        || (!name.contains("__") && words.last() == Some(&"NAME") && value.starts_with('/'))
        || name.split("__").next().is_some_and(|first| first.split('_').any(|word| word == "ENV"))
}
