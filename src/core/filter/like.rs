//! The patterns of `LIKE`, matched by the Shift-And algorithm (Baeza-Yates and Gonnet, 1992). Its time is
//! linear in the text, whatever the pattern.

/// Maximum number of characters of a pattern, apart from `%`.
const CHARS_MAX: u32 = u128::BITS - 1;

/// Bit `n` of each set stands for the state in which `n` characters of the pattern have matched.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    /// The states that each character advances, sorted.
    literals: Vec<(char, u128)>,
    /// The states that every character advances: those before a `_`.
    any: u128,
    /// The states that every character retains: those at a `%`.
    loops: u128,
    len: u32,
}

impl Pattern {
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut pattern, mut chars) = (Self::default(), text.chars());
        while let Some(character) = chars.next() {
            let state = 1 << pattern.len;
            match character {
                '%' => pattern.loops |= state,
                _ if pattern.len == CHARS_MAX => {
                    return Err(format!(
                        "the pattern has more than {CHARS_MAX} characters; shorten it"
                    ));
                }
                '_' => pattern.any |= state,
                '\\' => {
                    let escaped =
                        chars.next().ok_or("the pattern ends with a backslash; double it")?;
                    pattern.add_literal(escaped, state);
                }
                literal => pattern.add_literal(literal, state),
            }
            pattern.len += u32::from(character != '%');
        }
        Ok(pattern)
    }

    fn add_literal(&mut self, character: char, state: u128) {
        let at = self.literals.partition_point(|(other, _)| *other < character);
        match self.literals.get_mut(at) {
            Some((other, states)) if *other == character => *states |= state,
            _ => self.literals.insert(at, (character, state)),
        }
    }

    pub fn matches(&self, text: &str) -> bool {
        let states = text.chars().try_fold(1_u128, |states, character| {
            let at = self.literals.binary_search_by_key(&character, |(other, _)| *other);
            let literal = at.ok().and_then(|at| self.literals.get(at)).map_or(0, |it| it.1);
            Some((states & (literal | self.any)) << 1 | states & self.loops).filter(|it| *it != 0)
        });
        states.is_some_and(|states| states >> self.len & 1 == 1)
    }
}
