//! A switch in this process, over one TAP device for each member, whose links can be as bad as wanted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use quorate_env::clock::Instant;
use quorate_env::{Clock, Random, Scope};
use quorate_lab::lab::{FABRIC, Lab};
use quorate_lab::process::run_words;
use tokio::sync::mpsc;
use tokio_tun::Tun;

use super::link::Link;

/// Frames between a device and the switch; more wait in the device.
const INBOX: usize = 256;
/// Frames on their way; more are lost, as in any switch.
const MAX_UNDER_WAY: usize = 20_000;
/// The longest frame: no segment is put together on the way to a TAP device.
const MAX_FRAME_BYTES: usize = 2048;

/// Which links are bad, and how.
#[derive(Clone, Copy, Debug, Default)]
pub struct Weather {
    pub link: Link,
    /// Only the links of this member.
    pub around: Option<usize>,
}

/// What befell the frames that came by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Passed {
    pub frames: u64,
    pub lost: u64,
    pub doubled: u64,
    pub overtaken: u64,
}

#[derive(Debug)]
pub struct Switch {
    members: usize,
    shared: Arc<Mutex<(Weather, Passed)>>,
}

impl Switch {
    /// It stands ready; no frame comes by before [`Switch::detour`].
    pub fn start(members: usize, random: &Random, scope: &Scope) -> Result<Self> {
        let (inbox, frames) = mpsc::channel(INBOX);
        let mut taps = Vec::new();
        for index in 0..members {
            let (tap, aside) = (format!("tap{index}"), aside(index));
            let made = Tun::builder().name(&tap).tap().up().build().context("a TAP device")?;
            let device = Arc::new(made.into_iter().next().context("no TAP device was made")?);
            run_words(&["ip", "link", "add", &aside, "type", "bridge"])?;
            run_words(&["ip", "link", "set", &aside, "up"])?;
            run_words(&["ip", "link", "set", &tap, "master", &aside])?;
            scope.spawn_until_cancelled("tap", read(Arc::clone(&device), index, inbox.clone()));
            taps.push(device);
        }
        let shared = Arc::default();
        let carrier = Carrier {
            taps,
            shared: Arc::clone(&shared),
            random: random.clone(),
            homes: BTreeMap::new(),
            under_way: BinaryHeap::new(),
            sent: 0,
            newest: BTreeMap::new(),
        };
        scope.spawn_until_cancelled("switch", carrier.run(frames));
        Ok(Self { members, shared })
    }

    /// From now on frames between members take the way through here.
    pub(crate) fn detour(&self, weather: Weather) -> Result<()> {
        *self.shared.lock() = (weather, Passed::default());
        self.plug(aside)
    }

    /// Frames take the straight way again; tells what befell those that did not.
    pub fn straight(&self) -> Result<Passed> {
        self.plug(|_index| FABRIC.to_owned())?;
        Ok(self.shared.lock().1)
    }

    fn plug(&self, bridge: fn(usize) -> String) -> Result<()> {
        for index in 0..self.members {
            run_words(&["ip", "link", "set", &Lab::port(index), "master", &bridge(index)])?;
        }
        Ok(())
    }
}

/// The bridge that joins a member's port to its TAP device.
fn aside(index: usize) -> String {
    format!("aside{index}")
}

async fn read(tap: Arc<Tun>, port: usize, inbox: mpsc::Sender<(usize, Vec<u8>)>) {
    let mut buffer = vec![0; MAX_FRAME_BYTES];
    while let Ok(length) = tap.recv(&mut buffer).await {
        if inbox.send((port, buffer[..length].to_vec())).await.is_err() {
            return;
        }
    }
}

/// Of two that are due at once the one sent first goes first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Parcel {
    due: Instant,
    number: u64,
    from: usize,
    to: usize,
    frame: Vec<u8>,
}

struct Carrier {
    taps: Vec<Arc<Tun>>,
    shared: Arc<Mutex<(Weather, Passed)>>,
    random: Random,
    /// Behind which port an address was last seen.
    homes: BTreeMap<[u8; 6], usize>,
    under_way: BinaryHeap<Reverse<Parcel>>,
    sent: u64,
    /// The newest frame that has arrived of each link.
    newest: BTreeMap<(usize, usize), u64>,
}

impl Carrier {
    async fn run(mut self, mut frames: mpsc::Receiver<(usize, Vec<u8>)>) {
        let clock = Clock::real();
        loop {
            let due = self.under_way.peek().map(|Reverse(parcel)| parcel.due);
            let next_due = async {
                match due {
                    Some(due) => clock.sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                came = frames.recv() => match came {
                    Some((port, frame)) => self.accept(port, &frame, clock.now()),
                    None => return,
                },
                () = next_due => {}
            }
            self.deliver(clock.now()).await;
        }
    }

    fn accept(&mut self, from: usize, frame: &[u8], now: Instant) {
        let Some((destination, source)) = addresses(frame) else { return };
        self.homes.insert(source, from);
        let known = self.homes.get(&destination).copied();
        for to in (0..self.taps.len()).filter(|to| *to != from && known.is_none_or(|known| known == *to)) {
            let (weather, passed) = &mut *self.shared.lock();
            let is_bad = weather.around.is_none_or(|member| [from, to].contains(&member));
            let link = if is_bad { weather.link } else { Link::default() };
            let arrivals = if self.under_way.len() < MAX_UNDER_WAY { link.arrivals(&self.random) } else { Vec::new() };
            passed.frames += 1;
            passed.lost += u64::from(arrivals.is_empty());
            passed.doubled += u64::from(arrivals.len() > 1);
            self.sent += 1;
            for after in arrivals {
                let parcel = Parcel { due: now + after, number: self.sent, from, to, frame: frame.to_vec() };
                self.under_way.push(Reverse(parcel));
            }
        }
    }

    async fn deliver(&mut self, now: Instant) {
        while self.under_way.peek().is_some_and(|Reverse(parcel)| parcel.due <= now) {
            let Some(Reverse(parcel)) = self.under_way.pop() else { return };
            let newest = self.newest.entry((parcel.from, parcel.to)).or_default();
            self.shared.lock().1.overtaken += u64::from(parcel.number < *newest);
            *newest = parcel.number.max(*newest);
            // A port that is down loses what comes to it.
            if let Err(error) = self.taps[parcel.to].send(&parcel.frame).await {
                tracing::debug!(%error, to = parcel.to, "a frame was not delivered");
            }
        }
    }
}

/// Destination and source of an Ethernet frame.
fn addresses(frame: &[u8]) -> Option<([u8; 6], [u8; 6])> {
    let (destination, rest) = frame.split_first_chunk()?;
    Some((*destination, *rest.first_chunk()?))
}
