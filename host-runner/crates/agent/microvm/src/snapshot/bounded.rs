//! Length-limited lists for the state file. One byte in the file can expand to a large element in memory.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, Error as _, SeqAccess, Visitor};

/// Deserializes a list of at most `MAX` elements, and fails as soon as that limit is exceeded.
pub fn at_most<'de, D, T, const MAX: usize>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    deserializer.deserialize_seq(BoundedVisitor::<T, MAX>(PhantomData))
}

struct BoundedVisitor<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for BoundedVisitor<T, MAX> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of at most {MAX} elements")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = seq.next_element()? {
            if list.len() == MAX {
                return Err(A::Error::invalid_length(MAX + 1, &self));
            }
            list.push(element);
        }
        Ok(list)
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Deserialize)]
    struct AtMostThree(#[serde(deserialize_with = "super::at_most::<_, _, 3>")] Vec<u8>);

    #[test]
    fn overlong_list_is_rejected_regardless_of_declared_length() {
        let read = |list: &[u8]| postcard::from_bytes::<AtMostThree>(&postcard::to_stdvec(list).unwrap());
        assert_eq!(read(&[1, 2, 3]), Ok(AtMostThree(vec![1, 2, 3])));
        assert!(read(&[1, 2, 3, 4]).is_err());
        // Declares 2^32 - 1 elements but contains one.
        assert!(postcard::from_bytes::<AtMostThree>(&[0xff, 0xff, 0xff, 0xff, 0x0f, 1]).is_err());
    }
}
