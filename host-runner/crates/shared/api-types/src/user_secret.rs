//! Personal secrets. People copy them from paper, so they use Crockford's base 32, which has no look-alike
//! characters and ignores case. Source: <https://www.crockford.com/base32.html>.

use sha2::{Digest as _, Sha256};

const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// Generates a secret of 120 random bits, in six groups of four characters.
pub fn generate() -> String {
    let character = |byte: u8| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()]);
    let groups = rand::random::<[[u8; 4]; 6]>();
    groups
        .map(|group| group.into_iter().map(character).collect::<String>())
        .join("-")
}

/// Returns the digest that the pool stores instead of the secret. All spellings of a secret have the same one.
pub fn digest(secret: &str) -> String {
    let canonical: String = secret
        .chars()
        .filter(|character| !matches!(character, '-' | ' '))
        .map(|character| match character.to_ascii_uppercase() {
            'O' => '0',
            'I' | 'L' => '1',
            other => other,
        })
        .collect();
    let bytes = Sha256::digest(canonical)
        .into_iter()
        .map(|byte| format!("{byte:02x}"));
    bytes.collect::<Vec<_>>().concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spelling_does_not_matter_but_every_character_does() {
        assert_eq!(digest("01AB-1XYZ"), digest("oiab lxyz"));
        assert_ne!(digest("01AB-1XYZ"), digest("01AB-1XY2"));
        let secret = generate();
        assert_eq!(secret.len(), 29, "{secret}");
        assert_ne!(digest(&secret), digest(&generate()));
    }
}
