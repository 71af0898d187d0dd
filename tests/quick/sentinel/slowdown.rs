//! Delays the replies of servers, and adds the INFO counters that show why.

use std::collections::BTreeMap;
use vedette::base::resp::Reply;

/// TCP's shortest retransmission timeout.
const RETRANSMISSION_MS: u64 = 200;

/// The conditions of one server. The default is a healthy, idle one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Slowdown {
    /// In each direction.
    pub loss_percent: u64,
    /// It answers only during the first `.0` of every `.1` milliseconds.
    pub duty_cycle: Option<(u64, u64)>,
    /// The wait for the duty cycle follows the execution, as in the queue of an outgoing link.
    pub delays_replies: bool,
    pub delay_ms: u64,
    pub only_for_sentinel: Option<u64>,
    pub cpu_percent: u64,
    pub slow_command_percent: u64,
    pub bytes_per_ms: u64,
    pub input_bytes_per_ms: u64,
    /// Of a bundled server, whose PING does not wait for the disk.
    pub fsync_ms: u64,
    /// Of each iteration of a stock server's event loop.
    pub loop_ms: u64,
    pub is_saving: bool,
}

impl Slowdown {
    fn wait_ms(&self, now: u64) -> u64 {
        let stopped = self.duty_cycle.filter(|(runs, period)| now % period >= *runs);
        stopped.map_or(0, |(_, period)| period - now % period)
    }

    fn counters(&self, now: u64, traffic: &mut Traffic) -> String {
        let elapsed = now - std::mem::replace(&mut traffic.counted_at, now);
        traffic.input_bytes += elapsed * self.input_bytes_per_ms;
        traffic.output_bytes += elapsed * self.bytes_per_ms;
        let executed_at = if self.delays_replies { now } else { now + self.wait_ms(now) };
        let fsyncs = now / self.fsync_ms.max(1);
        let fields = [
            "used_cpu_sys:0".to_owned(),
            format!("used_cpu_user:{}", (now * self.cpu_percent) as f64 / 100_000.0),
            format!("cmdstat_debug:calls={},usec={}", now / 100, now * self.slow_command_percent * 10),
            format!("total_net_output_bytes:{}", traffic.output_bytes),
            format!("total_net_input_bytes:{}", traffic.input_bytes),
            format!("server_time_usec:{}", executed_at * 1000),
            format!("vedette_fsyncs:{fsyncs}"),
            format!("vedette_fsync_usec:{}", now * 1000),
            format!("vedette_slow_fsyncs:{}", if self.fsync_ms >= 100 { fsyncs } else { 0 }),
            format!("eventloop_cycles:{}", now / self.loop_ms.max(1)),
            format!("eventloop_duration_sum:{}", now * 1000),
            format!("aof_rewrite_in_progress:{}", u8::from(self.is_saving)),
        ];
        fields.join("\r\n")
    }
}

#[derive(Default)]
struct Traffic {
    counted_at: u64,
    input_bytes: u64,
    output_bytes: u64,
}

pub struct Slowdowns {
    pub by_port: BTreeMap<u16, Slowdown>,
    pub random: fastrand::Rng,
    /// The INFO requests of measurements so far.
    pub usage_requests: u64,
    /// When the last reply on each link arrives. Later ones cannot overtake it.
    last_arrival: BTreeMap<(u64, u16), u64>,
    traffic: BTreeMap<u16, Traffic>,
}

impl Default for Slowdowns {
    fn default() -> Self {
        let random = fastrand::Rng::with_seed(0);
        Slowdowns {
            by_port: BTreeMap::new(),
            random,
            usage_requests: 0,
            last_arrival: BTreeMap::new(),
            traffic: BTreeMap::new(),
        }
    }
}

impl Slowdowns {
    pub fn reconnect(&mut self, sentinel: u64, port: u16) {
        self.last_arrival.remove(&(sentinel, port));
    }

    /// Returns the reply's additional delay.
    pub fn apply(
        &mut self,
        now: u64,
        sentinel: u64,
        port: u16,
        request: &[String],
        reply: &mut Reply,
    ) -> u64 {
        let Some(slowdown) = self.by_port.get(&port) else { return 0 };
        if let ("INFO", Reply::Bulk(text)) = (request[0].as_str(), reply) {
            text.extend(slowdown.counters(now, self.traffic.entry(port).or_default()).bytes());
            self.usage_requests += u64::from(request.iter().any(|section| section == "commandstats"));
        }
        if slowdown.only_for_sentinel.is_some_and(|only| only != sentinel) {
            return 0;
        }
        let mut delay = slowdown.delay_ms + slowdown.loop_ms + slowdown.wait_ms(now);
        for _direction in 0..2 {
            let losses = (0..4).take_while(|_| self.random.u64(..100) < slowdown.loss_percent);
            delay += losses.map(|earlier| RETRANSMISSION_MS << earlier).sum::<u64>();
        }
        let arrival = self.last_arrival.entry((sentinel, port)).or_default();
        *arrival = (now + delay).max(*arrival);
        *arrival - now
    }
}
