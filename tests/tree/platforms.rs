//! The tests run on Linux only, where the compiler cannot show that a call exists nowhere else.

use std::fs;

use crate::{root, sources};

/// Functions of socket2 and rustix that macOS lacks.
const LINUX_ONLY: [&str; 8] = [
    "set_multicast_all_v4(",
    "set_multicast_all_v6(",
    "set_tcp_notsent_lowat(",
    "set_tcp_user_timeout(",
    "set_tcp_quickack(",
    "set_tcp_cork(",
    "prlimit(",
    "sched_setaffinity(",
];
const CONDITION: &str = r#"#[cfg(target_os = "linux")]"#;

#[test]
fn linux_only_calls_are_conditional() {
    let (mut count, mut wrong) = (0, Vec::new());
    for path in sources(&root().join("src")) {
        let text = fs::read_to_string(&path).unwrap();
        let lines: Vec<_> = text.lines().collect();
        for (number, pair) in (2..).zip(lines.windows(2)) {
            if LINUX_ONLY.iter().any(|call| pair[1].contains(call)) {
                count += 1;
                if pair[0].trim() != CONDITION {
                    wrong.push(format!("{}:{number}: {}", path.display(), pair[1]));
                }
            }
        }
    }
    assert!(count > 0);
    assert!(wrong.is_empty(), "write {CONDITION} on the line above\n{}", wrong.join("\n"));
}
