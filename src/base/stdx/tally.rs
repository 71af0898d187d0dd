//! Majority arithmetic shared by votes, ODOWN, freezes and locks.

/// The outcome of comparing a vote count with a threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The threshold is reached. No later vote can change that.
    Reached,
    /// Not reached yet, but outstanding votes could still reach it.
    Pending,
    /// Cannot be reached even if all outstanding votes are yes.
    Impossible,
}

/// Compares `yes` votes and `silent` (outstanding) votes with the threshold `needed`. A threshold of 0 is
/// always reached.
pub(crate) const fn verdict(yes: usize, silent: usize, needed: usize) -> Verdict {
    if yes >= needed {
        Verdict::Reached
    } else if yes + silent >= needed {
        Verdict::Pending
    } else {
        Verdict::Impossible
    }
}

/// The smallest group size for which any two groups overlap.
pub(crate) const fn majority(of: usize) -> usize {
    of / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_voters_need_two() {
        assert_eq!(majority(3), 2);
        assert_eq!(verdict(2, 0, majority(3)), Verdict::Reached);
        assert_eq!(verdict(1, 1, majority(3)), Verdict::Pending);
        assert_eq!(verdict(1, 0, majority(3)), Verdict::Impossible);
    }

    #[test]
    fn two_voters_need_both() {
        assert_eq!(majority(2), 2);
        assert_eq!(verdict(1, 0, majority(2)), Verdict::Impossible);
    }
}
