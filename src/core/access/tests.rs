use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::*;
use crate::{
    fixtures::id,
    watch::{Selector, WatchSpec},
};

fn try_access(subject: &str, grants: &str) -> Result<Access, GrantError> {
    let grants: Vec<Grant> = grants.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    Access::new(subject, &grants)
}

fn access(subject: &str, grants: &str) -> Access {
    try_access(subject, grants).unwrap()
}

#[test]
fn exact_id_is_no_prefix() {
    let player = access("1", "move:player:{sub} read,write:bag:{sub}:*");
    assert_eq!(player.check(Verb::Move, &id("player:1")), Ok(()));
    assert_eq!(player.check(Verb::Write, &id("bag:1:sword")), Ok(()));
    let denied = player.check(Verb::Move, &id("player:10")).unwrap_err();
    assert_eq!(denied.to_string(), "the subject \"1\" lacks the grant move:player:10");
    assert!(player.check(Verb::Read, &id("player:1")).is_err());
    assert!(player.check(Verb::Read, &id("bag:10:sword")).is_err());
    assert!(player.check(Verb::Delete, &id("bag:1:sword")).is_err());
    assert!(player.check_admin().is_err() && player.check_metrics().is_err());
}

#[test]
fn subject_cannot_widen_a_pattern() {
    assert!(!access("*", "read:player:{sub}").may_read(&id("player:1")));
    assert!(access("*", "read:player:{sub}").may_read(&id("player:*")));
    assert!(access("{sub}", "read:{sub}").may_read(&id("{sub}")));
    assert!(try_access("1:a", "read:bag:{sub}:*").is_err());
    for subject in ["", "a\nb", &"a".repeat(SUBJECT_BYTES_MAX + 1)] {
        assert!(try_access(subject, "read:*").is_err(), "{subject:?}");
    }
}

#[test]
fn admin_may_do_everything() {
    let admin = access("ops", "within:5:a admin");
    for verb in [Verb::Read, Verb::Write, Verb::Move, Verb::Delete] {
        assert_eq!(admin.check_all(verb), Ok(()));
    }
    assert_eq!(admin.check_metrics(), Ok(()));
    assert!(access("1", "read:* within:5:a").check_all(Verb::Read).is_err());
}

#[test]
fn bad_grants_name_the_way_out() {
    for (grant, advice) in [
        ("read", "add an id"),
        ("raed:a", "give read, write"),
        ("admin:a", "give read, write"),
        ("read:a*b", "only a prefix"),
        ("read:player:{sub}*", "separator"),
        ("read:{subject}", "placeholder"),
        ("within:NaN:a", "needs a radius"),
        ("within:5:a*", "one id"),
        ("rate:0", "per second"),
    ] {
        let error = grant.parse::<Grant>().unwrap_err().to_string();
        assert!(error.contains(grant) && error.contains(advice), "{error}");
    }
    assert!(try_access("1", "within:5:a within:5:b").is_err());
    assert!(try_access("1", &vec!["read:a"; GRANTS_MAX + 1].join(" ")).is_err());
}

#[test]
fn roles_add_up() {
    let roles = Roles::parse(&["a=read:x  rate:5".into(), " a = metrics".into()]).unwrap();
    assert_eq!(roles.get("a").map(<[_]>::len), Some(3));
    assert_eq!(roles.get("b"), None);
    assert!(Roles::parse(&["read:x".into()]).is_err());
    assert_eq!(access("1", "rate:unlimited rate:5").rate(), Some(Rate::Unlimited));
}

#[test]
fn bound_allows_only_watches_around_its_centre() {
    let player = access("1", "read:player:* within:55:player:{sub}");
    let around = |centre, radius| WatchSpec::new(Selector::Around { id: id(centre), radius });
    let allowed = WatchSpec { margin: 0.1, ..around("player:1", 50.0) };
    assert_eq!(player.check_watch(&allowed), Ok(()));
    for spec in [
        around("player:2", 5.0),
        WatchSpec { margin: 0.2, ..allowed.clone() },
        WatchSpec { dwell: Duration::from_secs(1), ..allowed },
        WatchSpec::prefix("item:"),
        WatchSpec::new(Selector::Ids(vec![id("player:2"), id("item:1")])),
    ] {
        assert!(player.check_watch(&spec).is_err(), "{spec:?}");
    }
    assert!(access("1", "read:item:*").check_watch(&around("player:2", 5.0)).is_err());
    assert!(access("1", "read:*").covers(&player) && !player.covers(&access("1", "read:player:*")));
}

#[test]
fn random_grants_match_their_definition() {
    let rng = &mut SmallRng::seed_from_u64(34);
    let word = |rng: &mut SmallRng, min| -> String {
        (0..rng.random_range(min..4)).map(|_| ['a', 'b', ':'][rng.random_range(0..3)]).collect()
    };
    for _ in 0..2_000 {
        let patterns: Vec<_> =
            (0..rng.random_range(1..6)).map(|_| (word(rng, 1), rng.random_bool(0.5))).collect();
        let text = |(text, is_prefix): &(_, bool)| {
            format!("read:{text}{}", if *is_prefix { "*" } else { "" })
        };
        let grants: Vec<_> = patterns.iter().map(text).collect();
        assert!(grants.iter().all(|it| it.parse::<Grant>().unwrap().to_string() == *it));
        let (access, prefix) = (access("1", &grants.join(" ")), word(rng, 0));
        let ranges = access.ids(Verb::Read).with_prefix(&prefix);
        assert!(ranges.is_sorted_by(|a, b| a.text < b.text));
        for _ in 0..20 {
            let id = id(&word(rng, 1));
            let matches = |text: &str, is_prefix| {
                id.as_str() == text || is_prefix && id.as_str().starts_with(text)
            };
            let is_granted = patterns.iter().any(|(text, is_prefix)| matches(text, *is_prefix));
            assert_eq!(access.may_read(&id), is_granted, "{grants:?} {id}");
            let count = ranges.iter().filter(|it| matches(&it.text, it.is_prefix)).count();
            assert_eq!(count, usize::from(is_granted && matches(&prefix, true)), "{grants:?} {id}");
        }
    }
}

#[test]
fn highest_speed_counts_and_an_admin_has_none() {
    assert_eq!(access("1", "speed:7.5 speed:2").speed(), Some(7.5));
    assert_eq!(access("1", "speed:2 admin").speed(), None);
    for grant in ["speed", "speed:0", "speed:-1", "speed:NaN", "speed:inf", "speed:5m"] {
        assert!(try_access("1", grant).unwrap_err().to_string().contains("speed:7.5"), "{grant}");
    }
}

#[test]
fn reach_covers_its_patterns_but_not_its_centre() {
    let grants =
        "reach:2:item:*@player:{sub} reach:5:item:bell@player:{sub} reach:1:player:*@player:{sub}";
    let player = access("a@b", grants);
    let distances = ["item:1", "item:bell", "player:c", "player:a@b", "score:a"]
        .map(|it| Some(player.reach(&id(it))?.distance));
    assert_eq!(distances, [Some(2.0), Some(5.0), Some(1.0), None, None]);
    assert!(player.check_unreached(&id("item:1"), "move it").is_err());
    let placeable =
        ["item:1", "player:c", "player:a@b", "score:a"].map(|it| player.may_place(&id(it)));
    assert_eq!(placeable, [true, false, false, false]);
    assert_eq!(access("ops", &format!("admin {grants}")).reach(&id("item:1")), None);
    grants.split(' ').for_each(|text| assert_eq!(text.parse::<Grant>().unwrap().to_string(), text));
    for invalid in [
        "reach:2:item:*",
        "reach:0:item:*@a",
        "reach:2:@a",
        "reach:2:a@b:*",
        "reach:2:a@b reach:2:c@d",
    ] {
        assert!(try_access("a", invalid).is_err(), "{invalid}");
    }
}

#[test]
fn condition_near_reveals_no_position_beyond_the_bound() {
    use crate::model::near::{Anchor, Near};
    let player = access("a", "read:item:* read:me within:5:me");
    let point = Anchor::Point(Default::default());
    for (target, anchor, distance, is_allowed) in [
        ("item:1", Anchor::Object(id("me")), 5.0, true),
        ("me", Anchor::Object(id("item:1")), 5.0, true),
        ("me", point.clone(), 99.0, true),
        ("item:1", Anchor::Object(id("me")), 5.1, false),
        ("item:1", Anchor::Object(id("item:2")), 1.0, false),
        ("item:1", point, 1.0, false),
        ("me", Anchor::Object(id("secret")), 1.0, false),
        ("secret", Anchor::Object(id("me")), 1.0, false),
    ] {
        let near = Near { anchor, distance };
        assert_eq!(player.check_near(&id(target), &near).is_ok(), is_allowed, "{target} {near:?}");
    }
}
