//! Limit on the nesting of YAML: the loader recurses, so a deep document would overflow the stack.

use yaml_rust2::parser::{Event, Parser};

/// Maximum number of nested sequences and mappings. The deepest key needs four.
const DEPTH_MAX: usize = 32;

/// Checks the depth without recursion. Leaves syntax errors to the loader.
pub(super) fn check(yaml: &str) -> Result<(), String> {
    let (mut parser, mut depth) = (Parser::new_from_str(yaml), 0_usize);
    while let Ok((event, mark)) = parser.next_token() {
        match event {
            Event::SequenceStart(..) | Event::MappingStart(..) => depth += 1,
            Event::SequenceEnd | Event::MappingEnd => depth = depth.saturating_sub(1),
            Event::StreamEnd => break,
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(format!("line {} is nested deeper than {DEPTH_MAX} levels", mark.line()));
        }
    }
    Ok(())
}
