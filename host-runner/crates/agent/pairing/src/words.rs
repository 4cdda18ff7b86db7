//! The four words on a waiting PC's screen: 44 bits, from the English list of BIP 39.

use std::fmt;
use std::str::FromStr;

use bip39::Language;
use subtle::ConstantTimeEq as _;

use crate::PairingError;

const COUNT: usize = 4;

#[derive(Clone, Copy)]
pub struct Words([&'static str; COUNT]);

impl Words {
    pub fn from_random(random: [u16; COUNT]) -> Self {
        // The length of the list divides the range of a number, so every word is equally likely.
        let list = Language::English.word_list();
        Self(random.map(|number| list[usize::from(number) % list.len()]))
    }

    /// Returns the words as they are written in a link.
    pub fn hyphenated(&self) -> String {
        self.0.join("-")
    }

    /// Compares in constant time.
    pub fn matches(&self, other: &Self) -> bool {
        let indices = |words: &Self| {
            words
                .0
                .map(|word| Language::English.find_word(word).unwrap_or_default())
        };
        indices(self).ct_eq(&indices(other)).into()
    }
}

/// Takes any case, and anything but letters between the words. A typing error is found here, and so costs no guess.
impl FromStr for Words {
    type Err = PairingError;

    fn from_str(text: &str) -> Result<Self, PairingError> {
        let text = text.to_lowercase();
        let typed = text.split(|character: char| !character.is_alphabetic());
        let typed: Vec<&str> = typed.filter(|word| !word.is_empty()).collect();
        if typed.len() != COUNT {
            return Err(PairingError::WordCount(typed.len()));
        }

        let mut indices = [0; COUNT];
        for (position, (index, word)) in indices.iter_mut().zip(typed).enumerate() {
            *index = Language::English
                .find_word(word)
                .ok_or(PairingError::UnknownWord(position + 1))?;
        }
        Ok(Self::from_random(indices))
    }
}

impl fmt::Display for Words {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(" "))
    }
}

impl fmt::Debug for Words {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Words").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_read_as_people_type_them() {
        let shown = Words::from_random([0, 1, 2047, u16::MAX - 1]);
        assert_eq!(shown.to_string(), "abandon ability zoo zone");

        for typed in [
            "abandon ability zoo zone",
            "abandon-ability-zoo-zone",
            " Abandon, ABILITY,  zoo\tzone.\r\n",
            "\u{feff}abandon\u{a0}ability\u{3000}zoo，zone",
        ] {
            assert!(typed.parse::<Words>().unwrap().matches(&shown), "{typed}");
        }
        assert!(
            !"ability abandon zoo zone"
                .parse::<Words>()
                .unwrap()
                .matches(&shown)
        );
    }

    #[test]
    fn typing_error_is_located_without_repeating_it() {
        let refusal = |typed: &str| typed.parse::<Words>().unwrap_err().to_string();

        assert!(refusal("abandon ability zoo").ends_with("these are 3"));
        assert!(refusal("").ends_with("these are 0"));
        assert_eq!(
            refusal("abandon abilty zoo zone"),
            "word 2 is misspelt; compare it with the PC's screen"
        );
    }
}
