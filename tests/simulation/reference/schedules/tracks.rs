//! Schedules of timed reports.

use super::*;

#[test]
fn second_report_with_the_same_time_is_applied() {
    check(Settings::of(Topology::Group), async |writer| {
        writer.park(VAN).await?;
        for (number, mode) in (0..16).zip([Mode::Safe, Mode::Fast].into_iter().cycle()) {
            writer.pause(100).await;
            let recorded_ms = writer.now_ms() - 50;
            writer.write(mode, VAN, report(near(OUTSIDE, number), recorded_ms)).await?;
            writer.write(mode, VAN, report(near(INSIDE, number), recorded_ms)).await?;
        }
        Ok(())
    });
}

#[test]
fn track_with_the_newest_report_first_has_its_events() {
    check(Settings::of(Topology::Group), async |writer| {
        writer.park(VAN).await?;
        for mode in [Mode::Safe, Mode::Fast] {
            writer.pause(100).await;
            let now_ms = writer.now_ms();
            let reports = [
                report(near(OUTSIDE, 1), now_ms - 10),
                report(INSIDE, now_ms - 20),
                report(OUTSIDE, now_ms - 30),
            ];
            writer.send(&track(mode, reports)).await?;
        }
        Ok(())
    });
}

#[test]
fn long_track_takes_few_rounds() {
    const REPORTS: u64 = 10_000;
    const REPORTS_PER_ROUND_MIN: u64 = 16;
    check(Settings::of(Topology::Group), async |writer| {
        writer.park(VAN).await?;
        writer.pause(REPORTS).await;
        let sent_ms = writer.now_ms();
        let reports = (0..REPORTS).map(|number| {
            let base = if (number / 1_000).is_multiple_of(2) { INSIDE } else { OUTSIDE };
            report(near(base, number), sent_ms - REPORTS + number)
        });
        let request = track(Mode::Safe, reports);
        let rounds_before = writer.count_rounds().await?;
        let response = writer.client.send(&request).await;
        let rounds = writer.count_rounds().await? - rounds_before;
        // Reports that have timed out took no round, and must not improve the ratio.
        let Response::Replies(replies) = &response else { return Err(format!("{response:?}")) };
        let applied = replies.iter().filter(|received| received.reply.is_success()).count() as u64;
        if rounds * REPORTS_PER_ROUND_MIN > applied {
            return Err(format!("too many rounds: {rounds} have applied {applied} reports"));
        }
        writer.model.check(&request, &response, sent_ms)
    });
}

/// The first round gives up on the live move, and the partition heals during the time of the second.
#[test]
fn track_does_not_continue_after_a_round_that_is_to_be_repeated() {
    const REPORTS: u64 = 300;
    check(Settings::of(Topology::Group), async |writer| {
        writer.park(VAN).await?;
        let world = writer.cluster.world.clone();
        world.machines().iter().for_each(|machine| world.network.set_sides(machine.host, 1));
        world.network.set_sides(writer.cluster.writer().host, 2);
        writer.write(Mode::Live, VAN, move_to(near(OUTSIDE, 1))).await?;
        writer.pause(2 * REPORTS).await;
        let first_ms = writer.now_ms() - REPORTS;
        let reports = (0..REPORTS).map(|number| report(near(INSIDE, number), first_ms + number));
        let request = track(Mode::Safe, reports);
        let heal = async {
            tokio::time::sleep(std::time::Duration::from_millis(3_100)).await;
            world.machines().iter().for_each(|it| world.network.set_sides(it.host, ALL_SIDES));
        };
        let (response, ()) = tokio::join!(writer.send_unchecked(&request), heal);
        let Response::Replies(replies) = response else { panic!("{response:?}") };
        assert!(replies.iter().all(|it| it.reply.status == 503), "{:?}", replies.last());
        writer.pause(10_000).await;
        writer.send(&request).await.map(drop)
    });
}

/// A move carries only its new sample, which is encoded as a difference to those that the replica has.
#[test]
fn replicas_accept_recorded_moves_without_a_resend() {
    check(Settings::of(Topology::Group), async |writer| {
        writer.create_history_rule().await?;
        writer.park(VAN).await?;
        let members = writer.cluster.home_members();
        let totals = || {
            ["nomad_rounds_dropped_total", "nomad_rounds_resends_total"]
                .map(|name| members.iter().map(|member| member.metric(name)).sum::<f64>())
        };
        let before = totals();
        for number in 0..20 {
            writer.pause(200).await;
            let recorded_ms = writer.now_ms() - 50;
            writer.write(Mode::Safe, VAN, report(near(OUTSIDE, number), recorded_ms)).await?;
        }
        assert_eq!(totals(), before);
        Ok(())
    });
}
