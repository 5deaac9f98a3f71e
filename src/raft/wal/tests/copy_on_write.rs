//! A full disk that refuses overwrites and syncs, at every change that a history makes.

use super::*;

fn copying_disk(shortage: Shortage) -> Arc<MemoryDisk> {
    let disk = Arc::new(MemoryDisk::new());
    disk.set_shortage(Some(shortage));
    disk
}

/// Plays the history as a node does: after a failed commit it drops what it can and tries again.
/// Here it also appends meanwhile. A power cut after each commit must leave an allowed state.
fn play_with_retries(disk: &Arc<MemoryDisk>, actions: &[Action], rng: &mut Rng) -> bool {
    let (mut wal, mut state) = open(disk, 1500);
    let (mut allowed, mut was_full) = (vec![state.clone()], false);
    for action in actions {
        match action {
            Action::Append(records) => {
                records.iter().for_each(|record| apply(&mut state, record));
                wal.append(records);
                continue;
            }
            Action::Spare => drop(wal.spare_wanted().map(SpareJob::run)),
            _ => {}
        }
        allowed.push(state.clone());
        match wal.commit() {
            Ok(()) => allowed = vec![state.clone()],
            Err(error) => {
                assert!(matches!(error, WalError::Full), "{error}");
                while wal.drop_oldest().unwrap() {}
                was_full = true;
            }
        }
        if was_full {
            let image = Arc::new(disk.fork());
            image.heal();
            image.fill_after(u64::MAX);
            image.power_cut(rng);
            let options = WalOptions { checks_oldest: true, ..options(1500) };
            let found = Wal::open(image, options).unwrap().1;
            assert!(allowed.contains(&found), "{found:?}");
            if rng.chance(1, 2) {
                disk.set_capacity(None);
            }
        }
    }
    was_full
}

#[test]
fn a_disk_that_fills_at_any_change_loses_nothing_and_the_log_goes_on() {
    let mut full_runs = 0;
    for seed in 0..30 {
        let mut rng = Rng::new(seed);
        let mut actions = history(&mut rng, Recovered::default(), 50);
        // The history would go on from the last commit.
        let drops_batch = actions.iter().position(|it| matches!(it, Action::Reopen(false)));
        actions.truncate(drops_batch.unwrap_or(actions.len()));
        let whole = Arc::new(MemoryDisk::new());
        play_with_retries(&whole, &actions, &mut rng);
        for (change, shortage) in
            (0..whole.changes()).flat_map(|at| Shortage::ALL.map(|it| (at, it)))
        {
            let disk = copying_disk(shortage);
            disk.fill_after(change);
            full_runs += usize::from(play_with_retries(&disk, &actions, &mut rng));
        }
    }
    assert!(full_runs > 1000, "{full_runs}");
}

#[test]
fn a_spare_gives_its_space_to_an_overwrite() {
    for shortage in [Shortage::AtWrite, Shortage::AtSync] {
        let disk = copying_disk(shortage);
        let (mut wal, _) = open(&disk, 4096);
        wal.append(&[entry(1, 1, 10)]);
        wal.commit().unwrap();
        wal.spare_wanted().unwrap().run().unwrap();
        disk.set_capacity(Some(disk.used_bytes()));
        wal.append(&[entry(2, 1, 2000)]);
        wal.commit().unwrap();
        disk.power_cut(&mut Rng::new(1));
        assert_eq!(open(&disk, 4096).1.entries.len(), 2);
    }
}

#[test]
fn a_start_cuts_a_long_torn_tail_in_the_space_of_the_placeholder() {
    for shortage in [Shortage::AtWrite, Shortage::AtSync] {
        let disk = copying_disk(shortage);
        let (mut wal, _) = open(&disk, 1 << 16);
        wal.append(&[entry(1, 1, 10)]);
        wal.commit().unwrap();
        let (name, tail) = (segment::name(1), 1024);
        let file = disk.open(&name).unwrap();
        disk.write_at(&file, tail as u64, &[7; 50_000]).unwrap();
        disk.sync(&file).unwrap();
        disk.create(PLACEHOLDER, 2048).unwrap();
        disk.set_capacity(Some(disk.used_bytes()));

        assert_eq!(open(&disk, 1 << 16).1.entries.len(), 1);
        disk.power_cut(&mut Rng::new(1));
        assert!(disk.read(&name).unwrap()[tail..].iter().all(|byte| *byte == 0));
        disk.set_capacity(Some(0));
        assert!(matches!(Wal::open(disk, options(1 << 16)), Err(WalError::Full)));
    }
}
