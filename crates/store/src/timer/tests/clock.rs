//! A clock that jumps, at a master and at its slave.

use std::cell::Cell;

use super::damage::pass;
use super::*;

/// Errors of the clock in seconds: within the roll window, beyond it, and beyond a turn of the
/// wheel.
const ERRORS: [i64; 4] = [3, 8, 100, 1_000_000];

impl World {
    fn send_in(&mut self, seconds: i64) -> String {
        let (key, due) = (format!("{:08}", self.sent.len()), self.now + seconds * PRECISION);
        let at = self.put(&key, due, None);
        self.sent.insert(key.clone(), Sent { at, due, deleted: None });
        key
    }

    fn deliveries(&self, key: &str) -> usize {
        let log = self.fake.log.borrow();
        let records = log.records.iter().map(|(at, _)| Record::parse(&log.bytes[*at as usize..]));
        let is_it = |record: &Record<'_>| record.topic() == "T" && record.body() == key.as_bytes();
        records.flatten().filter(is_it).count()
    }

    /// Does all work of the next seconds.
    fn wait(&mut self, timer: &Timer, seconds: i64) {
        let end = self.now + seconds * PRECISION;
        pass(self, timer, seconds * PRECISION);
        self.now = end;
        pass(self, timer, 0);
    }

    /// Lets the clock be ahead for two seconds, in which one message is delivered and two wait.
    fn jump_ahead_and_back(&mut self, timer: &Timer, error: i64, meanwhile: impl Fn(&Self)) {
        self.now += error * PRECISION;
        for seconds in [1, 4, 20] {
            self.send_in(seconds);
        }
        self.wait(timer, 2);
        meanwhile(self);
        self.now -= error * PRECISION;
    }

    fn assert_on_time(&mut self, timer: &Timer) {
        let key = self.send_in(1);
        self.wait(timer, 1);
        assert_eq!(self.deliveries(&key), 1);
    }

    /// Checks that each message comes once, and not early.
    fn finish(&mut self, timer: &Timer, error: i64) {
        self.wait(timer, 30);
        self.now += error * PRECISION;
        self.wait(timer, 30);
        self.check();
    }
}

#[test]
fn new_messages_are_on_time_when_the_clock_is_right_again() {
    for (error, restarts) in ERRORS.into_iter().flat_map(|error| (0..3).map(move |n| (error, n))) {
        let mut world = World::new(1);
        let mut timer = world.open().expect("nothing fails");
        world.jump_ahead_and_back(&timer, error, |_| {});
        for _ in 0..restarts {
            timer.close(&world.fake, Millis(world.now)).expect("nothing fails");
            timer = world.open().expect("nothing fails");
            pass(&mut world, &timer, 0);
        }
        world.assert_on_time(&timer);
        world.finish(&timer, error);
    }
}

#[test]
fn a_clock_that_was_behind_repeats_nothing_and_delivers_nothing_early() {
    for error in ERRORS {
        let mut world = World::new(1);
        let timer = world.open().expect("nothing fails");
        for seconds in [1, 7, 25] {
            world.send_in(seconds);
        }
        world.wait(&timer, 2);
        world.now -= error * PRECISION;
        world.assert_on_time(&timer);
        world.now += error * PRECISION;
        world.wait(&timer, 4);
        assert_eq!(world.deliveries("00000001"), 1);
        world.finish(&timer, 0);
    }
}

#[test]
fn a_slave_that_has_copied_a_wrong_time_keeps_new_messages() {
    for (error, restarts) in ERRORS.into_iter().flat_map(|error| [(error, false), (error, true)]) {
        let mut world = World::new(1);
        let master = world.open().expect("nothing fails");
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(2));
        let open = |world: &World| world.open_slave(&disk, Millis(NOW));
        let follow = |world: &World, slave: &Timer| {
            let checkpoint = master.checkpoint(&world.fake, Millis(world.now));
            slave
                .follow(checkpoint.expect("nothing fails"), &world.fake, Millis(NOW))
                .expect("nothing fails");
        };
        let work = |world: &World, slave: &Timer| {
            while slave.flush_and_step(&world.fake, Millis(NOW)).expect("nothing fails")
                == NextWakeup::Again
            {}
        };
        let mut slave = open(&world);
        world.jump_ahead_and_back(&master, error, |world| {
            follow(world, &slave);
            work(world, &slave);
        });
        let key = world.send_in(1);
        pass(&mut world, &master, 0);
        follow(&world, &slave);
        if restarts {
            slave.close(&world.fake, Millis(NOW)).expect("nothing fails");
            slave = open(&world);
        }
        work(&world, &slave);
        slave.set_delivers(true);
        world.wait(&slave, 1);
        assert_eq!(world.deliveries(&key), 1);
        world.finish(&slave, error);
    }
}

/// The master fails before the group has learnt that it has turned its wheel back.
#[test]
fn an_old_state_with_a_wrong_time_takes_no_message_from_a_former_master() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Then {
        StepsDown,
        Restarts,
        IsKilled,
        IsKilledTwice,
    }
    let ends = [Then::StepsDown, Then::Restarts, Then::IsKilled, Then::IsKilledTwice];
    let cases = ERRORS.into_iter().flat_map(|error| ends.map(|then| (error, then)));
    for ((error, then), new) in cases.flat_map(|case| [(case, 0), (case, 1), (case, 2)]) {
        println!("the clock is {error} s ahead, {new} new messages, {then:?}");
        let mut world = World::new(1);
        let mut timer = world.open().expect("nothing fails");
        let old = Cell::new(None);
        world.jump_ahead_and_back(&timer, error, |world| {
            old.set(timer.checkpoint(&world.fake, Millis(world.now)).ok());
        });
        let (old, now) = (old.get().expect("a state"), Millis(world.now));
        pass(&mut world, &timer, 0);
        // The second message is in a slot that the old state does not pass.
        for seconds in [1, error.min(WINDOW - 2) + 1].into_iter().take(new) {
            world.send_in(seconds);
        }
        while timer.step(&world.fake, now).expect("nothing fails") == NextWakeup::Again {}
        if then == Then::Restarts {
            timer.close(&world.fake, now).expect("nothing fails");
        }
        if then != Then::StepsDown {
            timer = world.open().expect("nothing fails");
        }
        timer.set_delivers(false);
        timer.follow(old, &world.fake, now).expect("nothing fails");
        if then == Then::IsKilledTwice {
            timer.close(&world.fake, now).expect("nothing fails");
            timer = world.open().expect("nothing fails");
        }
        timer.set_delivers(true);
        world.finish(&timer, error);
    }
}

impl World {
    fn open_slave(&self, disk: &Arc<dyn Disk>, now: Millis) -> Timer {
        let root = Path::new("/store");
        let files = ConfigFiles::new(disk.clone(), root.join("config"), Arc::new(|| Ok(())));
        let options = TimerOptions { delivers: false, ..options() };
        Timer::open(options, root, disk, files, LastShutdown::Killed, &self.fake, now)
            .expect("nothing fails")
    }

    /// Starts the timer as a slave, without a flush of the one before.
    fn restart_as_slave(&self) -> Timer {
        let disk: Arc<dyn Disk> = Arc::new(self.fake.disk.clone());
        self.open_slave(&disk, Millis(self.now))
    }

    /// Gives a slave the state of a master, and does the work that follows from it.
    fn follow(&self, slave: &Timer, seconds_ahead: i64, master_queue_offset: i64) {
        let (last_read_time, now) = (self.now + seconds_ahead * PRECISION, Millis(self.now));
        let state = TimerCheckpoint { last_read_time, master_queue_offset, ..<_>::default() };
        slave.follow(state, &self.fake, now).expect("nothing fails");
        while slave.step(&self.fake, now).expect("nothing fails") == NextWakeup::Again {}
    }
}

#[test]
fn a_former_master_that_restarts_between_two_states_keeps_each_message_once() {
    for (is_closed, included) in [(false, 2), (false, 3), (true, 1), (true, 2)] {
        println!("closed: {is_closed}; the last state includes {included} messages");
        let mut world = World::new(1);
        let timer = world.open().expect("nothing fails");
        let now = Millis(world.now);
        world.send_in(20);
        world.wait(&timer, 0);
        timer.close(&world.fake, now).expect("nothing fails");
        for seconds in [1, 1, 5] {
            world.send_in(seconds);
        }
        while timer.step(&world.fake, now).expect("nothing fails") == NextWakeup::Again {}
        if is_closed {
            timer.close(&world.fake, now).expect("nothing fails");
        }
        let slave = world.restart_as_slave();
        world.follow(&slave, 3, 1);
        world.follow(&slave, 0, included);
        slave.close(&world.fake, now).expect("nothing fails");
        let slave = world.restart_as_slave();
        slave.set_delivers(true);
        world.finish(&slave, 0);
    }
}

#[test]
fn the_old_state_of_a_former_master_says_nothing_about_messages_that_replace_its_own() {
    let mut world = World::new(1);
    let timer = world.open().expect("nothing fails");
    world.now += 3 * PRECISION;
    world.send_in(5);
    world.put("lost", world.now + PRECISION, None);
    world.wait(&timer, 0);
    timer.close(&world.fake, Millis(world.now)).expect("nothing fails");
    world.fake.log.get_mut().cut(1);
    world.now = NOW;
    let slave = world.restart_as_slave();
    world.send_in(1);
    while slave.step(&world.fake, Millis(NOW)).expect("nothing fails") == NextWakeup::Again {}
    slave.set_delivers(true);
    world.finish(&slave, 3);
}

#[test]
fn a_crash_while_the_wheel_is_turned_back_loses_nothing() {
    for (error, crash_in) in ERRORS.into_iter().flat_map(|error| (0..50).map(move |n| (error, n))) {
        let mut world = World::new(crash_in);
        let timer = world.open().expect("nothing fails");
        world.jump_ahead_and_back(&timer, error, |_| {});
        let key = world.send_in(2);
        world.fake.make_durable().expect("nothing fails");
        world
            .fake
            .disk
            .set_faults(DiskFaults { crash_in: Some(crash_in), ..DiskFaults::default() });
        pass(&mut world, &timer, PRECISION);
        drop(timer);
        world.fake.disk.reboot(if crash_in % 2 == 0 {
            CrashKind::Power
        } else {
            CrashKind::Process
        });
        (world.crashed, world.damaged) = (true, true);
        let timer = world.open().expect("nothing fails");
        world.wait(&timer, 2);
        assert_eq!(world.deliveries(&key), 1);
        world.finish(&timer, error);
    }
}

#[test]
fn a_slot_that_is_half_delivered_does_not_block_new_messages() {
    for error in ERRORS {
        let mut world = World::new(1);
        let timer = world.open().expect("nothing fails");
        world.now += error * PRECISION;
        let keys: Vec<_> = (0..9).map(|_| world.send_in(1)).collect();
        pass(&mut world, &timer, 0);
        world.now += PRECISION;
        while world.deliveries(&keys[0]) == 0 {
            timer.flush_and_step(&world.fake, Millis(world.now)).expect("nothing fails");
        }
        world.now -= error * PRECISION;
        world.assert_on_time(&timer);
        assert_eq!(world.deliveries(&keys[8]), 0);
        world.finish(&timer, error);
    }
}

/// Older versions put all new messages into the first slot that was not delivered.
#[test]
fn messages_that_wait_in_a_later_slot_than_their_own_are_kept() {
    let mut world = World::new(1);
    world.now += 1000 * PRECISION;
    let timer = world.open().expect("nothing fails");
    world.now = NOW;
    let key = world.send_in(1);
    timer.enqueue(&mut lock(&timer.work), &world.fake, Millis(NOW)).expect("nothing fails");
    world.wait(&timer, 1);
    assert_eq!(world.deliveries(&key), 1);
    world.finish(&timer, 1000);
}

#[test]
fn a_delivered_message_does_not_wait_again_when_its_slot_is_used_again() {
    let mut world = World::new(1);
    let timer = world.open().expect("nothing fails");
    world.now += 3 * PRECISION;
    world.send_in(1);
    world.wait(&timer, 2);
    let end = world.fake.appended();
    world.now = NOW;
    world.send_in(4);
    world.wait(&timer, 1);
    assert!(!timer.waits_before(end, &world.fake).expect("nothing fails"));
}

/// The log still has the state from before the jump, and a start gives that state to the timer.
#[test]
fn a_master_that_is_killed_after_its_clock_was_set_back_keeps_its_messages() {
    let ends = [(true, false), (true, true), (false, false), (false, true)];
    let cases = ERRORS.into_iter().flat_map(|error| ends.map(|end| (error, end)));
    for (error, (is_right_again, restarts)) in cases {
        println!("{error} s back; right again: {is_right_again}; a second start: {restarts}");
        let mut world = World::new(1);
        let timer = world.open().expect("nothing fails");
        for seconds in [3, 7, 25] {
            world.send_in(seconds);
        }
        world.wait(&timer, 1);
        world.now -= error * PRECISION;
        pass(&mut world, &timer, 0);
        let behind = if is_right_again { 0 } else { error };
        world.now += (error - behind) * PRECISION;
        let mut timer = world.restart_as_slave();
        world.follow(&timer, behind, 3);
        if restarts {
            timer.close(&world.fake, Millis(world.now)).expect("nothing fails");
            world.now += 10 * PRECISION;
            timer = world.open().expect("nothing fails");
        }
        timer.set_delivers(true);
        world.finish(&timer, behind);
    }
}

#[test]
fn a_slave_keeps_its_messages_if_a_master_with_the_right_time_follows_one_that_went_back() {
    for error in ERRORS {
        let mut world = World::new(1);
        let slave = world.restart_as_slave();
        for seconds in [3, 7, 25] {
            world.send_in(seconds);
        }
        world.follow(&slave, 0, 3);
        world.follow(&slave, -error, 3);
        world.now += PRECISION;
        world.follow(&slave, 0, 3);
        slave.set_delivers(true);
        world.finish(&slave, 0);
    }
}

/// The other master has the right time, so the message does not roll in its wheel.
#[test]
fn a_former_master_keeps_a_message_that_came_while_its_clock_was_behind() {
    for error in ERRORS {
        let mut world = World::new(1);
        let timer = world.open().expect("nothing fails");
        world.now -= error * PRECISION;
        world.send_in(error + 5);
        pass(&mut world, &timer, 0);
        timer.set_delivers(false);
        world.now += error * PRECISION;
        world.follow(&timer, 0, 1);
        timer.set_delivers(true);
        world.finish(&timer, 0);
    }
}

#[test]
fn a_rebuilt_slave_keeps_a_message_that_its_master_would_store_again_a_moment_later() {
    let mut world = World::new(1);
    let slave = world.restart_as_slave();
    world.send_in(25);
    world.now += 2 * PRECISION;
    world.follow(&slave, 0, 1);
    lock(&slave.work).is_damaged = true;
    world.follow(&slave, 0, 1);
    world.now += (WINDOW - 1) * PRECISION;
    world.follow(&slave, 0, 1);
    slave.set_delivers(true);
    world.finish(&slave, 0);
}

#[test]
fn a_slave_needs_no_rebuild_if_its_master_has_stored_the_messages_again() {
    let mut world = World::new(1);
    let master = world.open().expect("nothing fails");
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(2));
    let slave = world.open_slave(&disk, Millis(NOW));
    // The slave is a second late at first, so these messages roll one slot later there.
    for seconds in 14..40 {
        world.send_in(seconds);
    }
    world.wait(&master, 0);
    for _ in 0..45 {
        world.wait(&master, 1);
        let state = master.checkpoint(&world.fake, Millis(world.now)).expect("nothing fails");
        world.follow(&slave, 0, state.queue_offset);
    }
    assert!(!lock(&slave.work).lacks_rolls);
}
