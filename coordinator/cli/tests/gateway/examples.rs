//! The example for Django. `tests/frameworks` tests the other clients.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicIsize, Ordering};
use std::time::Duration;

use pactum_test_kit::proxy::{Direction, Proxy};
use pactum_timers::sdk::OWNER_GRACE;
use rustix::process::{Pid, Signal};

use super::Shop;
use crate::support::{Ran, Run as _, Running, python};

fn buy(gateway: &Running, item: &str) -> Command {
    let mut command = python("examples/gateway/django");
    command.args(["-m", "django", "buy", "--settings", "settings", item]);
    command.env("GATEWAY_PORT", gateway.port().to_string());
    command
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs Django: tests/run all")]
fn django_commits_in_both_databases_or_in_none() {
    let shop = Shop::open();
    let gateway = Running::start(shop.command());
    // The stock has no chair, and the orders refuse a second vase at their COMMIT.
    for (item, commits, sold) in
        [("lamp", true, 1), ("chair", false, 1), ("vase", true, 2), ("vase", false, 2)]
    {
        let output = buy(&gateway, item).run().exits(i32::from(!commits));
        assert_eq!(output.stdout.contains("bought"), commits);
        assert!(commits || output.stderr.contains("IntegrityError"), "{output:?}");
        assert_eq!(shop.sold(), sold, "{item}");
    }
}

/// Kills a process at a message between the gateway and its databases. Messages count from the first BEGIN on.
#[derive(Default)]
struct Trap {
    victim: AtomicI32,
    /// How many messages may still pass. Negative once it has sprung.
    left: AtomicIsize,
    is_counting: std::sync::atomic::AtomicBool,
}

impl Trap {
    fn see(&self, message: &[u8]) {
        self.is_counting.fetch_or(message.ends_with(b"BEGIN\0"), Ordering::Relaxed);
        if self.is_counting.load(Ordering::Relaxed) && self.left.fetch_sub(1, Ordering::Relaxed) == 0 {
            let victim = Pid::from_raw(self.victim.load(Ordering::Relaxed)).unwrap();
            pactum_process::send(victim, Signal::KILL).ok();
        }
    }
}

#[test]
#[ignore = "tests/full gateway"]
fn django_stays_atomic_when_the_gateway_or_the_service_is_killed() {
    let (shop, trap, runtime) =
        (Shop::open(), Arc::<Trap>::default(), tokio::runtime::Runtime::new().unwrap());
    let shared = Arc::clone(&trap);
    let proxy = runtime.block_on(Proxy::inspecting(shop.0.port(), move || {
        let trap = Arc::clone(&shared);
        move |_: Direction, message: &mut Vec<u8>| trap.see(message)
    }));
    let start = || {
        let mut command = shop.command_at(proxy.address().port());
        // Only one gateway lives at a time, so none can be taken for dead by mistake.
        command.args(["--set=lease=400ms", "--set=heartbeat=100ms"]);
        command.envs([pactum_timers::variable(&[(OWNER_GRACE, Duration::from_millis(400))])]);
        Running::start(&mut command)
    };
    let (mut gateway, mut sold) = (start(), 0);
    for kills_gateway in [false, true] {
        let mut outcomes = [0; 2];
        for step in 0.. {
            trap.is_counting.store(false, Ordering::Relaxed);
            let service = buy(&gateway, "lamp").stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
            let victim = if kills_gateway { &gateway.child } else { &service };
            trap.victim.store(victim.id().try_into().unwrap(), Ordering::Relaxed);
            trap.left.store(step, Ordering::Relaxed);
            let told = Ran::wait_for(service).stdout;
            let has_sprung = trap.left.swap(-1, Ordering::Relaxed) < 0;
            if kills_gateway && has_sprung {
                gateway = start();
            }
            let bought = shop.sold() - sold;
            assert!(bought <= 1 && (bought == 1 || told.is_empty()), "step {step}: {told}");
            sold += bought;
            outcomes[bought as usize] += 1;
            if !has_sprung && bought == 1 {
                break;
            }
            assert!(step < 200, "it does not commit any more");
        }
        assert!(outcomes[0] >= 4, "{outcomes:?}");
    }
}
