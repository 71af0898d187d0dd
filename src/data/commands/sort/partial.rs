//! A partial quicksort that leaves equal elements in the order in which Redis leaves them.
//!
//! Redis answers `SORT ... BY ... LIMIT` with the quicksort of Bentley and McIlroy, "Engineering a Sort Function" (1993),
//! and skips the partitions outside the limit. That sort is deterministic but not stable. A stock master replicates
//! `SORT ... STORE` verbatim, so the pivots and the swaps here must stay those of that algorithm.

use std::cmp::Ordering;
use std::ops::Range;

/// A shorter slice gets a stable sort.
const PARTITION_LEN_MIN: usize = 7;
/// The pivot of a longer slice is chosen from 9 elements instead of 3.
const THREE_SAMPLES_LEN_MAX: usize = 40;

/// Puts the elements that belong in `wanted` there, in order.
pub(super) fn sort_range<T>(items: &mut [T], wanted: &Range<usize>, compare: &impl Fn(&T, &T) -> Ordering) {
    // Not recursive, because a series of bad pivots could overflow the stack.
    let mut pending = vec![(0, items.len())];
    while let Some((start, end)) = pending.pop() {
        if end <= wanted.start || start >= wanted.end {
            continue;
        }
        let part = &mut items[start..end];
        if part.len() < PARTITION_LEN_MIN {
            part.sort_by(compare);
        } else {
            let (smaller, greater) = partition(part, compare);
            pending.extend([(start, start + smaller), (end - greater, end)]);
        }
    }
}

fn pivot_index<T>(items: &[T], compare: &impl Fn(&T, &T) -> Ordering) -> usize {
    let median = |a: usize, b: usize, c: usize| {
        let order = |left: usize, right: usize| compare(&items[left], &items[right]);
        match (order(a, b).is_lt(), order(b, c), order(a, c).is_lt()) {
            (true, Ordering::Less, _) | (false, Ordering::Greater, _) => b,
            (true, _, true) | (false, _, false) => c,
            _ => a,
        }
    };
    let (middle, last, step) = (items.len() / 2, items.len() - 1, items.len() / 8);
    if items.len() == PARTITION_LEN_MIN {
        middle
    } else if items.len() <= THREE_SAMPLES_LEN_MAX {
        median(0, middle, last)
    } else {
        let around = |center: usize| median(center - step, center, center + step);
        median(around(step), around(middle), around(last - step))
    }
}

/// Arranges the elements as smaller than, equal to and greater than a pivot. Returns the sizes of the outer parts.
fn partition<T>(items: &mut [T], compare: &impl Fn(&T, &T) -> Ordering) -> (usize, usize) {
    let (len, pivot) = (items.len(), pivot_index(items, compare));
    items.swap(0, pivot);
    // `low..high` is not yet examined. Equal elements collect in `..equal_end` and in `equal_start..`.
    let (mut equal_end, mut low, mut high, mut equal_start) = (1, 1, len, len);
    loop {
        while low < high {
            match compare(&items[low], &items[0]) {
                Ordering::Greater => break,
                Ordering::Equal => {
                    items.swap(equal_end, low);
                    equal_end += 1;
                }
                Ordering::Less => {}
            }
            low += 1;
        }
        while low < high {
            match compare(&items[high - 1], &items[0]) {
                Ordering::Less => break,
                Ordering::Equal => {
                    equal_start -= 1;
                    items.swap(high - 1, equal_start);
                }
                Ordering::Greater => {}
            }
            high -= 1;
        }
        if low == high {
            break;
        }
        items.swap(low, high - 1);
        low += 1;
        high -= 1;
    }
    let (smaller, greater) = (low - equal_end, equal_start - low);
    let (front, back) = items.split_at_mut(low);
    swap_ends(front, equal_end.min(smaller));
    swap_ends(back, greater.min(len - equal_start));
    (smaller, greater)
}

/// Exchanges the first `count` elements with the last `count`.
fn swap_ends<T>(items: &mut [T], count: usize) {
    let (front, back) = items.split_at_mut(items.len() - count);
    front[..count].swap_with_slice(back);
}
