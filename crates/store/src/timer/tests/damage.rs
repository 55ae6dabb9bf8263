//! Damaged timer files, while the timer runs or is stopped, and power cuts during the rebuild.

use super::*;

/// Does all work of the next `ms` milliseconds, or until the disk fails.
pub(super) fn pass(world: &mut World, timer: &Timer, ms: i64) {
    let end = world.now + ms;
    for _ in 0..100_000 {
        match timer.flush_and_step(&world.fake, Millis(world.now)) {
            Ok(NextWakeup::Again) => {}
            Ok(NextWakeup::Idle(Some(at)) | NextWakeup::Refused(at)) if at.0 <= end => {
                world.now = world.now.max(at.0);
            }
            _ => return,
        }
    }
    panic!("it never comes to rest");
}

fn damage(world: &mut World, log_end: u64, is_stopped: bool) -> DiskResult<()> {
    world.damaged = true;
    let (disk, random) = (&world.fake.disk, &mut world.random);
    let write = |path: &str, at: u64, bytes: &[u8]| {
        let file = disk.open(Path::new(path))?;
        file.write_at(bytes, at)?;
        file.sync()
    };
    let slot = ((world.now / PRECISION) as u64 + random.below(WINDOW as u64)) % 320;
    match random.below(3) {
        0 => write("/store/timerwheel", 0, &[0; 320 * 32])?,
        1 => write("/store/timerwheel", slot * 32, &[0; 32])?,
        _ => {}
    }
    let position = random.below(log_end);
    let file = format!("/store/timerlog/{:020}", position / 290 * 290);
    let unit = (position % 290 / 52).min(4) * 52;
    match random.below(5) {
        0 => write(&file, unit, &[0; 52]),
        1 => write(&file, 0, &[0; 290]),
        2 if is_stopped => disk.remove_dir(Path::new("/store/timerlog")),
        // A wrong physical offset is noticed only after a part of the slot was delivered.
        3 if world.sent.values().all(|sent| sent.deleted.is_none()) => {
            world.crashed = true;
            write(&file, unit + 30, &[1])
        }
        _ => Ok(()),
    }
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    let mut timer = world.open().expect("nothing fails");
    for _ in 0..=world.random.below(15) {
        world.send();
        if seed.is_multiple_of(2) && world.random.one_in(3) {
            world.delete();
        }
        pass(&mut world, &timer, 2 * PRECISION);
    }
    timer.close(&world.fake, Millis(world.now)).expect("nothing fails");
    let (log_end, is_stopped) = (lock(&timer.work).log.end(), world.random.one_in(2));
    damage(&mut world, log_end, is_stopped).expect("nothing fails");
    if is_stopped {
        world.now += world.random.below(20) as i64 * PRECISION;
        timer = world.open().expect("nothing fails");
        if world.random.one_in(2) {
            let crash_in = Some(world.random.below(60));
            world.fake.disk.set_faults(DiskFaults { crash_in, ..DiskFaults::default() });
            pass(&mut world, &timer, 5 * PRECISION);
            world.fake.crash(true, &mut world.random);
            world.fake.disk.reboot(CrashKind::Power);
            world.crashed = true;
            timer = world.open().expect("nothing fails");
        }
    }
    world.send();
    pass(&mut world, &timer, 100 * PRECISION);
    world.check();
}

#[test]
fn an_outage_of_a_month_is_no_damage() {
    let mut world = World::new(1);
    drop(world.open());
    world.send();
    world.now += 30 * 24 * 3600 * 1000;
    let timer = world.open().expect("nothing fails");
    while timer.flush_and_step(&world.fake, Millis(world.now)).expect("nothing fails")
        == NextWakeup::Again
    {}
    assert!(!lock(&timer.work).is_damaged);
    world.check();
}

#[test]
fn damaged_files_lose_no_message_and_repeat_no_old_one() {
    skua_seeds::each(1000, run);
}

#[test]
fn a_power_cut_during_the_rebuild_of_the_wheel_loses_no_message() {
    [1981, 2713].into_iter().for_each(run);
}

#[test]
fn damage_is_noticed_although_the_commit_log_was_cut() {
    for is_damaged in [false, true] {
        let mut world = World::new(1);
        let timer = world.open().expect("nothing fails");
        (0..3).for_each(|_| world.send());
        world.put("cut", NOW + 5000, None);
        pass(&mut world, &timer, 0);
        timer.close(&world.fake, Millis(NOW)).expect("nothing fails");
        world.fake.log.get_mut().cut(world.sent.len());
        if is_damaged {
            let file = world.fake.disk.open(Path::new("/store/timerlog/00000000000000000000"));
            file.and_then(|file| file.write_at(&[0; 52], 52)).expect("nothing fails");
        }
        world.damaged = is_damaged;
        let timer = world.open().expect("nothing fails");
        pass(&mut world, &timer, 100 * PRECISION);
        world.check();
    }
}

#[test]
fn a_rebuild_keeps_messages_from_after_the_clock_was_set_back() {
    let mut world = World::new(1);
    let timer = world.open().expect("nothing fails");
    world.now -= 50 * PRECISION;
    world.send();
    pass(&mut world, &timer, 0);
    lock(&timer.work).is_damaged = true;
    pass(&mut world, &timer, 100 * PRECISION);
    world.check();
}

#[test]
fn a_damaged_unit_does_not_hide_the_later_messages_from_expiry() {
    let mut world = World::new(1);
    let timer = world.open().expect("nothing fails");
    world.put("early", NOW + 1, None);
    world.put("late", NOW + 5 * PRECISION, None);
    pass(&mut world, &timer, 2 * PRECISION);
    let file = world.fake.disk.open(Path::new("/store/timerlog/00000000000000000000"));
    file.and_then(|file| file.write_at(&[0; 52], 0)).expect("nothing fails");
    assert!(timer.waits_before(world.fake.appended(), &world.fake).expect("nothing fails"));
}

#[test]
fn a_rebuild_does_not_repeat_a_message_that_was_stored_again_and_has_rolled() {
    let mut world = World::new(1);
    let timer = world.open().expect("nothing fails");
    let due = NOW + 3 * WINDOW * PRECISION;
    let at = world.put("moved", due, None);
    world.sent.insert("moved".into(), Sent { at, due, deleted: None });
    pass(&mut world, &timer, 0);
    timer.relocate_before(world.fake.appended());
    pass(&mut world, &timer, (WINDOW + 2) * PRECISION);
    assert!(world.fake.log.borrow().queue.len() > 2, "the copy has rolled");
    lock(&timer.work).is_damaged = true;
    pass(&mut world, &timer, 100 * PRECISION);
    world.check();
}

#[test]
fn the_wheel_is_rebuilt_if_java_has_left_a_snapshot() {
    let mut world = World::new(1);
    let timer = world.open().expect("nothing fails");
    world.put("waiting", NOW + 5 * PRECISION, None);
    pass(&mut world, &timer, 0);
    timer.close(&world.fake, Millis(NOW)).expect("nothing fails");
    let (disk, path) = (&world.fake.disk, Path::new("/store/timerwheel"));
    let wheel = disk.read_whole(path).expect("readable").expect("it is there");
    disk.write_whole(Path::new("/store/timerwheel.52"), &wheel).expect("writable");
    // The slot has a wrong number of messages.
    let slot = wheel.chunks(32).position(|slot| slot[27] == 1).expect("one slot is used");
    disk.damage(path, slot as u64 * 32 + 27, &[9]);
    let timer = world.open().expect("nothing fails");
    timer.close(&world.fake, Millis(NOW)).expect("nothing fails");
    assert_eq!(disk.read_whole(path).expect("readable"), Some(wheel));
}
