use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const PASS: u8 = 0;
const STALL: u8 = 1;
const CUT: u8 = 2;
/// The time between two checks for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of bytes that are delayed in one direction.
const ON_THE_WAY_MAX: usize = 8 << 20;

/// Receives the bytes that clients send, after each read.
type Observer = Box<dyn Fn(&[u8]) + Send + Sync>;

#[derive(Default)]
struct State {
    mode: AtomicU8,
    delay_ms: AtomicU64,
    delayed_bytes: AtomicU64,
    over: AtomicBool,
    streams: Mutex<Vec<TcpStream>>,
    observer: Option<Observer>,
}

impl State {
    fn wait_while_stalled(&self) {
        while self.mode.load(Ordering::SeqCst) == STALL {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// A TCP relay to `to` that can be stalled, cut and delayed.
pub struct Relay {
    pub addr: SocketAddr,
    state: Arc<State>,
}

impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Relay").field("addr", &self.addr).finish_non_exhaustive()
    }
}

impl Relay {
    pub fn start(to: SocketAddr) -> Self {
        Self::start_at(([127, 0, 0, 1], 0).into(), to)
    }

    /// Like [`Relay::start`]. `observer` receives the bytes that clients send, after each read.
    pub fn start_observed(
        to: SocketAddr,
        observer: impl Fn(&[u8]) + Send + Sync + 'static,
    ) -> Self {
        Self::launch(([127, 0, 0, 1], 0).into(), to, Some(Box::new(observer)))
    }

    /// Like [`Relay::start`], with this address.
    pub fn start_at(at: SocketAddr, to: SocketAddr) -> Self {
        Self::launch(at, to, None)
    }

    fn launch(at: SocketAddr, to: SocketAddr, observer: Option<Observer>) -> Self {
        let listener = TcpListener::bind(at).expect("a free port");
        let addr = listener.local_addr().expect("bound");
        let state = Arc::new(State { observer, ..State::default() });
        let shared = state.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if shared.over.load(Ordering::SeqCst) {
                    return;
                }
                if shared.mode.load(Ordering::SeqCst) != CUT
                    && let Ok(other) = TcpStream::connect(to)
                {
                    connect(&shared, stream, other);
                }
            }
        });
        Self { addr, state }
    }

    /// Passes everything again. Clients have to renew connections that were cut.
    pub fn pass(&self) {
        self.state.mode.store(PASS, Ordering::SeqCst);
    }

    /// Passes nothing, but keeps the connections open.
    pub fn stall(&self) {
        self.state.mode.store(STALL, Ordering::SeqCst);
    }

    /// Closes all connections, and new connections at once.
    pub fn cut(&self) {
        self.state.mode.store(CUT, Ordering::SeqCst);
        for stream in self.state.streams.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Delays every byte by this time, in each direction.
    pub fn delay(&self, delay: Duration) {
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.state.delay_ms.store(delay_ms, Ordering::SeqCst);
    }

    /// Returns the bytes of both directions that were delayed since the start.
    pub fn delayed_bytes(&self) -> u64 {
        self.state.delayed_bytes.load(Ordering::SeqCst)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state.over.store(true, Ordering::SeqCst);
        self.cut();
        // Wakes the listener's thread, so that it ends.
        let _ = TcpStream::connect(self.addr);
    }
}

fn connect(state: &Arc<State>, a: TcpStream, b: TcpStream) {
    for (from, to, is_from_client) in [(&a, &b, true), (&b, &a, false)] {
        let _ = from.set_nodelay(true);
        let (Ok(from), Ok(to)) = (from.try_clone(), to.try_clone()) else { return };
        let state = state.clone();
        thread::spawn(move || pump(&state, from, to, is_from_client));
    }
    state.streams.lock().unwrap_or_else(PoisonError::into_inner).extend([a, b]);
}

/// Copies one direction. One thread reads and notes when the bytes are due, and another writes them
/// at that time. A read timeout of the socket would be too coarse, because the kernel rounds it up
/// by milliseconds.
fn pump(state: &Arc<State>, mut from: TcpStream, mut to: TcpStream, is_from_client: bool) {
    let held = Arc::<AtomicUsize>::default();
    let (sender, receiver) = mpsc::channel::<(Instant, Vec<u8>)>();
    let writer = thread::spawn({
        let (state, held) = (state.clone(), held.clone());
        let from = from.try_clone();
        move || {
            for (due, bytes) in receiver {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                state.wait_while_stalled();
                held.fetch_sub(bytes.len(), Ordering::SeqCst);
                if to.write_all(&bytes).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
            if let Ok(from) = from {
                let _ = from.shutdown(Shutdown::Both);
            }
        }
    });
    let mut bytes = vec![0; 64 << 10];
    loop {
        state.wait_while_stalled();
        while held.load(Ordering::SeqCst) > ON_THE_WAY_MAX && !writer.is_finished() {
            thread::sleep(POLL_INTERVAL);
        }
        let Ok(len @ 1..) = from.read(&mut bytes) else { break };
        if let (Some(observer), true) = (&state.observer, is_from_client) {
            observer(&bytes[..len]);
        }
        let delay = Duration::from_millis(state.delay_ms.load(Ordering::SeqCst));
        if !delay.is_zero() {
            state.delayed_bytes.fetch_add(len as u64, Ordering::SeqCst);
        }
        held.fetch_add(len, Ordering::SeqCst);
        if sender.send((Instant::now() + delay, bytes[..len].to_vec())).is_err() {
            break;
        }
    }
}
