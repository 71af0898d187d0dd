//! A host's monotonic clock, with an arbitrary origin and a small drift.

#[derive(Clone, Copy, Debug)]
pub struct Clock {
    base_us: u64,
    since_us: u64,
    ppm: i64,
}

const MILLION: i128 = 1_000_000;

impl Clock {
    pub fn new(base_us: u64) -> Self {
        Clock { base_us, since_us: 0, ppm: 0 }
    }

    /// The clock's reading at this simulation time.
    pub fn read(&self, now_us: u64) -> u64 {
        let ran = i128::from(now_us - self.since_us) * (MILLION + i128::from(self.ppm)) / MILLION;
        self.base_us + ran as u64
    }

    /// The earliest simulation time at which the clock reaches this reading.
    pub fn when(&self, shown_us: u64) -> u64 {
        let left = i128::from(shown_us.saturating_sub(self.base_us)) * MILLION;
        let rate = MILLION + i128::from(self.ppm);
        self.since_us + ((left + rate - 1) / rate) as u64
    }

    /// From `now_us` on, the clock runs `ppm` parts per million faster than simulation time.
    pub fn drift(&mut self, now_us: u64, ppm: i64) {
        *self = Clock { base_us: self.read(now_us), since_us: now_us, ppm };
    }
}

#[test]
fn when_is_inverse_of_read() {
    let mut clock = Clock::new(77);
    for (now, ppm) in [(0, 0), (1_000_000, 4_000), (9_000_001, -4_000)] {
        clock.drift(now, ppm);
        for ahead in [0, 1, 999, 123_456_789] {
            let shown = clock.read(now + ahead);
            let when = clock.when(shown);
            assert!(clock.read(when) >= shown && when <= now + ahead + 1, "{ppm} {ahead}");
        }
    }
}
