//! The scheduler with receivers that are slow, small, limited or broken. All times are simulated, and those that
//! `docs/guides/messages.md` promises are checked here. `PACTUM_SEED_BASE` chooses other seeds.

mod world;

use self::world::Reaction::{self, Hangs, LosesAnswer, Refuses, Works};
use self::world::{World, ms};
use super::Time;
use super::rows::hash;
use crate::sink::Delivery::{self, Delivered};
use crate::sink::{Limits, Outgoing};

const MANY: usize = 10_000;

fn again() -> Delivery {
    Delivery::Again(String::new())
}

fn is_healthy(message: &Outgoing) -> bool {
    !message.topic.starts_with("dead") && !message.key.as_ref().is_some_and(|key| key.starts_with("dead"))
}

fn is_full_scale() -> bool {
    std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full")
}

/// The cases of one rule: these always, and the others only at full scale.
fn cases<T: Copy>(always: &[T], others: &[T]) -> Vec<T> {
    if is_full_scale() { [always, others].concat() } else { always.to_vec() }
}

/// Publishes `count` messages, `every` so many ms. A `#` in the topic or the key stands for one of so many numbers.
fn publish(
    world: &mut World,
    (from, every, count): (u64, u64, u64),
    (topic, key, numbers): (&str, &str, u64),
) {
    for place in 0..count {
        let [topic, key] = [topic, key].map(|name| name.replace('#', &(place % numbers).to_string()));
        world.publish(ms(from + every * place), &topic, Some(&*key).filter(|key| !key.is_empty()));
    }
}

#[test]
fn a_small_receiver_gets_a_burst_at_its_own_pace() {
    for (workers, time) in cases(&[(1, 50), (4, 500), (1, 6000)], &[(1, 500), (1, 3000), (4, 2000)]) {
        for (names, batch_max) in [(("t", "", 1), 1), (("t#", "k#", 100), 1), (("t", "k#", 20), 32)] {
            let mut world = World::new(workers, move |_, _, _| Works(ms(time), Delivered));
            world.batch_max = batch_max;
            publish(&mut world, (0, 0, 100), names);
            let (took, repeated) = (world.run(is_healthy), world.repetitions());
            assert!(
                took <= ms(130 * time / workers as u64) && repeated <= 10,
                "{workers} {time} {names:?}: {took:?}, {repeated}"
            );
        }
    }
}

#[test]
fn a_slow_receiver_with_many_workers_gets_many_at_once() {
    for (time, count) in cases(&[(100, 5000)], &[(5000, 5000)]) {
        let mut world = World::new(MANY, move |_, _, _| Works(ms(time), Delivered));
        publish(&mut world, (0, 0, count), ("t", "", 1));
        let took = world.run(is_healthy);
        assert!(took <= ms(time * count / 50) && world.repetitions() == 0, "{time}: {took:?}");
    }
}

#[test]
fn a_receiver_that_becomes_slow_under_load_recovers() {
    let mut world =
        World::new(1, |it, _, _| Works(ms(if it.id.as_u128() < 500 { 2 } else { 500 }), Delivered));
    publish(&mut world, (0, 0, 800), ("t", "", 1));
    let (took, repeated) = (world.run(is_healthy), world.repetitions());
    assert!(took <= ms(200_000) && repeated <= 64, "{took:?}, {repeated}");
}

#[test]
fn a_worker_that_needs_most_of_the_timeout_rarely_gets_two_at_once() {
    let mut world = World::new(1, |_, _, _| Works(ms(600), Delivered));
    world.limits.timeout = ms(1000);
    publish(&mut world, (0, 0, 90), ("t", "", 1));
    world.run(is_healthy);
    assert!(world.repetitions() <= 3, "{}", world.repetitions());
}

#[test]
fn failures_by_chance_do_not_shut_the_window() {
    for mut state in 0..5_u64 {
        let mut world = World::new(MANY, move |_, _, _| {
            state = hash(state);
            Works(ms(100), if state.is_multiple_of(10) { again() } else { Delivered })
        });
        publish(&mut world, (0, 0, 600), ("t", "k#", 100));
        let took = world.run(is_healthy);
        assert!(took <= ms(5000), "{took:?}");
    }
}

#[test]
fn several_new_topics_pass_many_that_hang() {
    let mut world = with_dead(MANY, || Hangs);
    publish(&mut world, (0, 1000, 25), ("t", "k", 1));
    publish(&mut world, (500, 0, 200), ("dead#", "", 40));
    publish(&mut world, (9500, 0, 5), ("new#", "", 5));
    world.run(is_healthy);
    assert!(world.worst_wait(Time::ZERO) <= ms(1000), "{:?}", world.worst_wait(Time::ZERO));
}

const FAILURES: [fn() -> Reaction; 3] =
    [|| Hangs, || Works(ms(20), again()), || Works(ms(20), Delivery::Rejected(String::new()))];

/// The failures to try in the case with this number: one in turn, or all at full scale.
fn failures_for(case: usize) -> impl Iterator<Item = (usize, fn() -> Reaction)> {
    FAILURES
        .into_iter()
        .enumerate()
        .filter(move |(number, _)| is_full_scale() || *number == case % FAILURES.len())
}

fn with_dead(workers: usize, failure: fn() -> Reaction) -> World {
    World::new(workers, move |it, _, _| if is_healthy(it) { Works(ms(20), Delivered) } else { failure() })
}

#[test]
fn beside_dead_topics_a_backlog_keeps_most_of_its_rate() {
    let sizes = cases(&[(1, 1, 1000), (4, 100, 4000)], &[(MANY, 8, 8000), (MANY, 500, 60_000)]);
    for (case, (workers, keys, count)) in sizes.into_iter().enumerate() {
        let run = |failure, dead, topics| {
            let mut world = with_dead(workers, failure);
            publish(&mut world, dead, ("dead#", "", topics));
            publish(&mut world, (0, 0, count), ("t", "k#", keys));
            world.run(is_healthy)
        };
        // Dead topics cost little, unless they compete for a single worker or for the last places in flight.
        let tenths = if workers == 1 || keys > 100 { 6 } else { 9 };
        let alone = run(FAILURES[0], (0, 0, 0), 1);
        for (number, failure) in failures_for(case) {
            for (dead, topics) in [((0, 1000, 100), 1), ((0, 0, 9000), 3)] {
                let took = run(failure, dead, topics);
                assert!(
                    took * tenths <= alone * 10,
                    "{workers} {keys} {number} {dead:?}: {took:?}, and {alone:?} alone"
                );
            }
        }
    }
}

/// The backlog of `tests/full relay_receivers`. Slow reads make the pauses between searches long.
#[test]
fn with_a_slow_database_healthy_keys_do_not_run_dry_between_searches() {
    let mut world = World::new(MANY, |it, _, _| match &*it.topic {
        "t" => Works(ms(20), Delivered),
        "dead-fails" => Refuses(again()),
        _ => Hangs,
    });
    world.read_slowness = 10;
    publish(&mut world, (0, 0, 3000), ("dead-hangs", "", 1));
    publish(&mut world, (0, 0, 300), ("dead-keys", "dead#", 30));
    publish(&mut world, (0, 0, 3000), ("dead-fails", "", 1));
    publish(&mut world, (0, 0, 8000), ("t", "k#", 8));
    let end = world.run(is_healthy);

    // Without any pause, the 1 000 messages of a key take 20 s.
    let first = world.messages.iter().filter_map(|it| it.stored).min().unwrap();
    assert!(first <= ms(3000) && end <= first + ms(20_500), "from {first:?} to {end:?}");
}

#[test]
fn beside_dead_topics_and_keys_a_message_is_sent_within_a_second() {
    let backlogs = [
        ((0, 1000, 60), ("dead", "", 1)),
        ((0, 1000, 60), ("dead#", "", 60)),
        ((0, 1000, 60), ("t", "dead#", 60)),
        ((0, 0, 500), ("t", "dead#", 500)),
        ((5000, 0, 500), ("t", "dead#", 500)),
        ((0, 0, 9000), ("t", "dead#", 30)),
        ((0, 0, 9000), ("dead#", "", 30)),
        ((5000, 0, 9000), ("dead#", "", 300)),
    ];
    for (case, (dead, names)) in backlogs.into_iter().enumerate() {
        for (number, failure) in failures_for(case) {
            let (one, other) = if case.is_multiple_of(2) { (32, 1) } else { (1, 32) };
            for batch_max in cases(&[one], &[other]) {
                let mut world = with_dead(MANY, failure);
                world.batch_max = batch_max;
                publish(&mut world, dead, names);
                publish(&mut world, (1100, 250, 80), ("t", "k", 1));
                world.run(is_healthy);
                // Until its first delivery, nothing tells this key from the dead ones.
                let (first, later) = (world.worst_wait(Time::ZERO), world.worst_wait(ms(5000)));
                assert!(
                    first <= ms(4000) && later <= ms(1000),
                    "{number} {dead:?} {names:?} {batch_max}: {first:?}, {later:?}"
                );
            }
        }
    }
}

#[test]
fn a_key_does_not_wait_for_the_backlog_of_others_and_that_is_not_read_again_and_again() {
    for names in cases(&[("t", "busy#", 50), ("busy", "", 1)], &[("t", "busy", 1), ("t", "busy#", 900)]) {
        let mut world = with_dead(8, FAILURES[0]);
        publish(&mut world, (0, 0, 50_000), names);
        publish(&mut world, (20_000, 0, 1), ("t", "k", 1));
        world.run(|it| it.key.as_deref() == Some("k"));
        let (wait, scanned) = (world.worst_wait(ms(1)), world.scanned);
        assert!(wait <= ms(5000) && scanned < 5_000_000, "{names:?}: {wait:?}, {scanned}");
    }
}

#[test]
fn a_backlog_that_the_sink_keeps_up_with_is_never_searched() {
    let mut world = World::new(MANY, |_, _, _| Works(ms(10), Delivered));
    world.limits.in_flight = 2000;
    publish(&mut world, (0, 0, 40_000), ("t", "k#", 1000));
    let took = world.run(is_healthy);
    // A read passes the rows in memory.
    assert!(took <= ms(650) && world.scanned <= 4 * 40_000, "{took:?}, {}", world.scanned);
}

#[test]
fn an_idle_relay_looks_ten_times_a_second_and_a_failure_is_repeated_within_ten() {
    let mut world =
        World::new(1, |_, now, _| Works(ms(1), if now < ms(90_000) { again() } else { Delivered }));
    publish(&mut world, (1234, 0, 1), ("t", "k", 1));
    world.run(is_healthy);
    let sent = &world.messages[0].sent;
    let pauses: Vec<_> = sent.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
    assert!(sent[0] <= ms(1340) && pauses[0] <= ms(120), "{sent:?}");
    assert!(pauses.len() < 20 && pauses.iter().all(|pause| *pause <= ms(10_000)), "{pauses:?}");
}

#[test]
fn a_receiver_that_is_down_is_not_hammered_and_gets_all_soon_after_its_return() {
    for failure in [|| Hangs, || Refuses(again())] {
        let is_down = |now| (ms(1000)..ms(100_000)).contains(&now);
        let mut world =
            World::new(MANY, move |_, now, _| if is_down(now) { failure() } else { Works(ms(5), Delivered) });
        publish(&mut world, (0, 20, 2000), ("t", "", 1));
        let (took, repeated) = (world.run(is_healthy), world.repetitions());
        assert!(took <= ms(112_000) && repeated <= 2000 + 100 * 50, "{took:?}, {repeated}");
    }
}

#[test]
fn nothing_is_sent_during_a_pause_that_the_receiver_has_asked_for() {
    for allowed in [0, 30] {
        let (mut left, mut refused_at, mut ignored) = (allowed, None, 0);
        let mut world = World::new(MANY, move |_, now, _| {
            if refused_at.take_if(|at| now >= *at + ms(60_000)).is_some() {
                (left, ignored) = (30, 0);
            }
            // One refusal may concern only its message. It takes five each to stop the repetitions, the untried
            // keys and the topics that have worked.
            ignored += usize::from(refused_at.is_some_and(|at| now > at + ms(1)));
            assert!(ignored < 15, "{now:?}");
            left -= 1;
            if left >= 0 {
                return Works(ms(5), Delivered);
            }
            refused_at.get_or_insert(now);
            Refuses(Delivery::again_after(ms(60_000), ""))
        });
        publish(&mut world, (0, 0, 200), ("t#", "", 3));
        let (took, repeated) = (world.run(is_healthy), world.repetitions());
        assert!(took <= ms(430_000) && repeated <= 200, "{took:?}, {repeated}");
    }
}

#[test]
fn an_operator_can_end_such_a_pause() {
    let mut world = World::new(MANY, |_, now, _| {
        if now < ms(1000) {
            Refuses(Delivery::again_after(ms(3_000_000), ""))
        } else {
            Works(ms(5), Delivered)
        }
    });
    publish(&mut world, (0, 100, 50), ("t", "k#", 5));
    world.retry_all(ms(20_000));
    let took = world.run(is_healthy);
    assert!((ms(20_000)..ms(21_000)).contains(&took), "{took:?}");
}

#[test]
fn a_key_that_fails_for_a_moment_does_not_queue_behind_those_that_hang() {
    let failures: [(fn() -> Reaction, u64); 2] = [(|| Refuses(again()), 4000), (|| Hangs, 18_000)];
    for (failure, within) in failures {
        for dead in [30, 300] {
            let mut world = World::new(MANY, move |it, now, _| match is_healthy(it) {
                false => Hangs,
                true if (ms(60_000)..ms(61_000)).contains(&now) => failure(),
                true => Works(ms(20), Delivered),
            });
            publish(&mut world, (100, 0, dead), ("t", "dead#", dead));
            publish(&mut world, (0, 2000, 40), ("t", "k", 1));
            world.run(is_healthy);
            assert!(
                world.worst_wait(ms(60_000)) <= ms(within),
                "{dead} {within}: {:?}",
                world.worst_wait(ms(60_000))
            );
        }
    }
}

#[test]
fn a_topic_that_always_asks_for_a_pause_does_not_stop_the_others_for_good() {
    let mut world = with_dead(MANY, || Refuses(Delivery::again_after(ms(5000), "")));
    publish(&mut world, (0, 1000, 60), ("dead", "", 1));
    publish(&mut world, (0, 250, 240), ("t", "k", 1));
    world.run(is_healthy);
    assert!(world.worst_wait(ms(20_000)) <= ms(200), "{:?}", world.worst_wait(ms(20_000)));
}

#[test]
fn a_receiver_that_refuses_what_it_cannot_take_gets_fewer_at_once() {
    let mut world =
        World::new(4, |_, _, is_busy| if is_busy { Refuses(again()) } else { Works(ms(100), Delivered) });
    publish(&mut world, (0, 0, 2000), ("t", "", 1));
    let (took, repeated) = (world.run(is_healthy), world.repetitions());
    assert!(took <= ms(75_000) && repeated <= 500, "{took:?}, {repeated}");
}

#[test]
fn with_any_receiver_and_crashes_nothing_is_lost_out_of_order_or_starves() {
    static LARGE: [u8; 900_000] = [0; 900_000];
    for seed in seeds(6, 2000) {
        let run = std::thread::Builder::new().name(format!("seed {seed}")).spawn(move || {
            let mut state = seed;
            let mut below = move |bound: u64| {
                state = hash(state);
                state % bound
            };
            let mut pick = |all: [u64; 3]| all[usize::try_from(below(3)).unwrap()];
            let (time, odds, count, keys) =
                (pick([2, 10, 100]), pick([100, 1000, 100_000]), pick([50, 500, 3000]), pick([3, 100, 5000]));
            let (topics, span, large) = (pick([1, 4, 500]), pick([1, 2000, 60_000]), pick([5, 100, 100_000]));
            let [workers, in_flight, batch_max] =
                [[1, 8, 500], [4, 64, 2000], [1, 1, 100]].map(|all| pick(all).try_into().unwrap());
            let mut chance = below;
            let mut world = World::new(workers, move |message, _, _| match chance(odds) {
                _ if !is_healthy(message) => Hangs,
                0 => LosesAnswer,
                1 => Refuses(Delivery::again_after(ms(chance(3000)), "")),
                2..10 => Works(ms(1), again()),
                _ => Works(ms(1 + chance(time)), Delivered),
            });
            (world.limits.in_flight, world.batch_max) = (in_flight, batch_max);
            publish(&mut world, (0, below(100), below(20)), ("t0", "dead#", 5));
            for _ in 0..count {
                let key = (below(5) > 0).then(|| below(keys).to_string());
                let message = world.publish(ms(below(span)), &format!("t{}", below(topics)), key.as_deref());
                message.finished += ms(if below(20) == 0 { below(5000) } else { 0 });
                message.content.body = LARGE[..if below(large) == 0 { LARGE.len() } else { 6 }].into();
            }
            for _ in 0..below(4) {
                world.crash(ms(below(span + 3000)));
            }
            world.run(is_healthy);
        });
        run.unwrap().join().unwrap();
    }
}

/// Healthy messages without a key, with few keys, and with a topic and a key for each.
const SHAPES: [(&str, &str, u64); 3] = [("t", "", 1), ("t", "k#", 200), ("t#", "k#", 1_000_000)];

/// So many seeds in CI, or at full scale.
fn seeds(ordinary: u64, full: u64) -> std::ops::Range<u64> {
    let base = std::env::var("PACTUM_SEED_BASE").map_or(0, |seed| seed.parse().unwrap());
    base..base + if is_full_scale() { full } else { ordinary }
}

#[test]
fn a_receiver_with_many_workers_gets_many_at_once_whatever_its_mix_of_fast_and_slow_answers() {
    for (slow, percent, within) in [(4000, 90, 50), (4000, 50, 50), (4000, 10, 20), (10_000, 90, 180)] {
        for (seed, names) in seeds(3, 100).zip(SHAPES.into_iter().cycle()) {
            let time = move |it: &Outgoing| if hash((seed, it.id)) % 100 < percent { slow } else { 1 };
            let mut world = World::new(MANY, move |it, _, _| Works(ms(time(it)), Delivered));
            publish(&mut world, (0, 0, 200), names);
            let took = world.run(is_healthy);
            assert!(
                took <= ms(within * 1000) && world.repetitions() == 0,
                "{slow} {percent} {seed}: {took:?}"
            );
        }
    }
}

#[test]
fn a_single_worker_is_not_flooded_although_some_answers_come_at_once() {
    for at_once in [|| Works(ms(1), Delivered), || Refuses(Delivered)] {
        for (seed, names) in seeds(3, 100).zip(SHAPES.into_iter().cycle()) {
            let is_fast = move |it: &Outgoing| hash((seed, it.id)).is_multiple_of(10);
            let mut world = World::new(
                1,
                move |it, _, _| if is_fast(it) { at_once() } else { Works(ms(500), Delivered) },
            );
            publish(&mut world, (0, 0, 200), names);
            let (took, repeated) = (world.run(is_healthy), world.repetitions());
            assert!(took <= ms(110_000) && repeated <= 20, "{seed}: {took:?}, {repeated}");
        }
    }
}

#[test]
fn after_an_outage_a_topic_for_each_message_is_as_fast_as_one_topic() {
    for names in SHAPES {
        let mut world =
            World::new(
                MANY,
                |_, now, _| if now < ms(5000) { Refuses(again()) } else { Works(ms(1), Delivered) },
            );
        world.limits = Limits::new(ms(5000), 2000);
        publish(&mut world, (0, 0, 4000), names);
        let (took, repeated) = (world.run(is_healthy), world.repetitions());
        assert!(took <= ms(9000) && repeated <= 4000 + 1000, "{names:?}: {took:?}, {repeated}");
    }
}

#[test]
fn a_receiver_that_is_up_half_of_the_time_gets_each_message_soon() {
    for names in SHAPES {
        let is_down = |now: Time| now.as_secs() % 4 >= 2;
        let mut world =
            World::new(
                MANY,
                move |_, now, _| if is_down(now) { Refuses(again()) } else { Works(ms(50), Delivered) },
            );
        publish(&mut world, (0, 5, 3000), names);
        world.run(is_healthy);
        assert!(world.worst_wait(Time::ZERO) <= ms(5000), "{names:?}: {:?}", world.worst_wait(Time::ZERO));
    }
}

#[test]
fn keys_that_always_ask_for_a_pause_delay_only_themselves() {
    for names in SHAPES {
        for (at, dead, pause) in [(0, 1, 5000), (3000, 20, 5000), (3000, 20, 60_000)] {
            let asks = move || Refuses(Delivery::again_after(ms(pause), ""));
            let mut world = World::new(
                MANY,
                move |it, _, _| if is_healthy(it) { Works(ms(20), Delivered) } else { asks() },
            );
            publish(&mut world, (at, 0, dead), (names.0, "dead#", dead));
            publish(&mut world, (0, 60, 600), names);
            world.run(is_healthy);
            let wait = world.worst_wait(Time::ZERO);
            assert!(wait <= ms(1000), "{names:?} {dead} {pause}: {wait:?}");
        }
    }
}

#[test]
fn a_receiver_with_a_rate_limit_gets_that_rate_and_few_requests_beyond_it() {
    for names in SHAPES {
        let (mut second, mut count) = (0, 0);
        let mut world = World::new(MANY, move |_, now, _| {
            count = if std::mem::replace(&mut second, now.as_secs()) == second { count + 1 } else { 1 };
            if count > 50 { Refuses(Delivery::again_after(ms(1000), "")) } else { Works(ms(20), Delivered) }
        });
        publish(&mut world, (0, 0, 2000), names);
        let (took, repeated) = (world.run(is_healthy), world.repetitions());
        assert!(took <= ms(52_000) && repeated <= 600, "{names:?}: {took:?}, {repeated}");
    }
}

#[test]
fn a_backlog_passes_thousands_of_dead_keys_or_topics_at_the_front() {
    for (case, names) in SHAPES.into_iter().enumerate() {
        for (number, failure) in failures_for(case) {
            let mut world = with_dead(MANY, failure);
            publish(&mut world, (0, 0, 3000), (&names.0.replace("t#", "dead#"), "dead#", 3000));
            publish(&mut world, (0, 0, 2000), names);
            // Nothing tells the keys that hang from the others, so they can take all places once.
            let (took, within) = (world.run(is_healthy), if number == 0 { 20_000 } else { 3000 });
            assert!(took <= ms(within), "{names:?} {number}: {took:?}");
        }
    }
}

#[test]
fn the_messages_of_an_outage_do_not_queue_behind_thousands_of_dead_topics() {
    for names in cases(&SHAPES[..1], &SHAPES[1..2]) {
        let works = |it: &Outgoing, now| is_healthy(it) && !(ms(20_000)..ms(25_000)).contains(&now);
        let mut world =
            World::new(
                MANY,
                move |it, now, _| if works(it, now) { Works(ms(20), Delivered) } else { Refuses(again()) },
            );
        publish(&mut world, (0, 0, 3000), ("dead#", "", 3000));
        publish(&mut world, (0, 50, 600), names);
        world.run(is_healthy);
        assert!(world.worst_wait(Time::ZERO) <= ms(10_000), "{names:?}: {:?}", world.worst_wait(Time::ZERO));
    }
}

#[test]
fn a_busy_topic_that_becomes_slow_or_hangs_leaves_places_for_the_others() {
    for (names, failure) in SHAPES.into_iter().zip([|| Hangs, || Works(ms(4000), Delivered), || Hangs]) {
        let works = |it: &Outgoing, now| is_healthy(it) || now < ms(1000);
        let mut world = World::new(
            MANY,
            move |it, now, _| if works(it, now) { Works(ms(20), Delivered) } else { failure() },
        );
        publish(&mut world, (0, 0, 4000), ("dead", "x#", 500));
        publish(&mut world, (1, 100, 100), names);
        world.run(is_healthy);
        assert!(world.worst_wait(ms(1)) <= ms(1000), "{names:?}: {:?}", world.worst_wait(ms(1)));
    }
}

#[test]
fn the_rest_after_many_timeouts_is_no_longer_than_one_timeout() {
    let is_down = |now| (ms(20_000)..ms(30_000)).contains(&now);
    let mut world =
        World::new(MANY, move |_, now, _| if is_down(now) { Hangs } else { Works(ms(2000), Delivered) });
    world.limits = Limits::new(ms(10_000), 256);
    publish(&mut world, (0, 0, 3000), ("t", "", 1));
    world.run(is_healthy);

    // The last calls time out 12 s after the outage has begun.
    let next = world.messages.iter().flat_map(|it| &it.sent).filter(|at| **at > ms(32_000)).min().unwrap();
    assert!(*next <= ms(42_000), "{next:?}");
}
