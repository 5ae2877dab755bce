//! The example for Django. `tests/frameworks` tests the other clients.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicI32, AtomicIsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use pactum_process::Forwarder;
use pactum_timers::sdk::OWNER_GRACE;
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Gateway, Shop, example};
use crate::support::{assert_exit, stderr, stdout};

pub(crate) static PYTHON: LazyLock<PathBuf> = LazyLock::new(|| {
    let made = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/python/environment"))
        .output()
        .unwrap();
    assert_exit(&made, 0);
    Path::new(stdout(&made).trim()).join("python")
});

fn buy(gateway: &Gateway, item: &str) -> Command {
    let mut command = Command::new(&*PYTHON);
    command
        .args(["-B", "-m", "django", "buy", "--settings", "settings", item])
        .current_dir(example("django"));
    command.env("GATEWAY_PORT", gateway.port().to_string());
    command
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs Django: tests/run all")]
fn django_commits_in_both_databases_or_in_none() {
    let shop = Shop::open();
    let gateway = Gateway::start(&mut shop.command(shop.0.port()));
    // The stock has no chair, and the orders refuse a second vase at their COMMIT.
    for (item, commits, sold) in
        [("lamp", true, 1), ("chair", false, 1), ("vase", true, 2), ("vase", false, 2)]
    {
        let output = buy(&gateway, item).output().unwrap();
        assert_exit(&output, i32::from(!commits));
        assert_eq!(stdout(&output).contains("bought"), commits);
        assert!(commits || stderr(&output).contains("IntegrityError"), "{}", stderr(&output));
        assert_eq!(shop.sold(), sold, "{item}");
    }
}

/// Users have copied it from an earlier README.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs Django: tests/run all")]
fn the_copied_helper_for_django_works_with_both_backends() {
    let shop = Shop::open();
    let gateway = Gateway::start(&mut shop.command(shop.0.port()));
    for (sold, engine) in [(1, "django.db.backends.postgresql"), (2, "pactum_django")] {
        for (item, code) in [("lamp", 0), ("chair", 1)] {
            let mut command = Command::new(&*PYTHON);
            command.args(["-B", "buy.py", engine, &gateway.port().to_string(), item]);
            assert_exit(&command.current_dir(example("../../tests/compat/django")).output().unwrap(), code);
            assert_eq!(shop.sold(), sold);
        }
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
    async fn forward(self: Arc<Self>, mut client: TcpStream, port: u16) -> std::io::Result<()> {
        let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (mut up, mut down) = ([0; 8192], [0; 8192]);
        loop {
            let (message, to) = tokio::select! {
                length = client.read(&mut up) => (&up[..length?], &mut server),
                length = server.read(&mut down) => (&down[..length?], &mut client),
            };
            if message.is_empty() {
                return Ok(());
            }
            self.is_counting.fetch_or(message.ends_with(b"BEGIN\0"), Ordering::Relaxed);
            if self.is_counting.load(Ordering::Relaxed) && self.left.fetch_sub(1, Ordering::Relaxed) == 0 {
                pactum_process::send(
                    Pid::from_raw(self.victim.load(Ordering::Relaxed)).unwrap(),
                    Signal::KILL,
                )
                .ok();
            }
            to.write_all(message).await?;
        }
    }
}

#[test]
#[ignore = "tests/full gateway"]
fn django_stays_atomic_when_the_gateway_or_the_service_is_killed() {
    let (shop, trap, runtime) =
        (Shop::open(), Arc::<Trap>::default(), tokio::runtime::Runtime::new().unwrap());
    let (forwarding, port) = (Arc::clone(&trap), shop.0.port());
    let forward = move |client| futures::FutureExt::map(Arc::clone(&forwarding).forward(client, port), drop);
    let forwarder = runtime.block_on(Forwarder::start(forward)).unwrap();
    let start = || {
        let mut command = shop.command(forwarder.address().port());
        // Only one gateway lives at a time, so none can be taken for dead by mistake.
        command.args(["--set=lease=400ms", "--set=heartbeat=100ms"]);
        command.envs([pactum_timers::variable(&[(OWNER_GRACE, Duration::from_millis(400))])]);
        Gateway::start(&mut command)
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
            let told = stdout(&service.wait_with_output().unwrap());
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
