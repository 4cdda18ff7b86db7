//! Adds the failed operation to an error. Every error of this program ends as a message for the user.

use std::fmt::Display;
use std::io;

pub trait Context<T> {
    fn cannot(self, operation: impl Display) -> io::Result<T>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn cannot(self, operation: impl Display) -> io::Result<T> {
        self.map_err(|cause| io::Error::other(format!("cannot {operation}: {cause}")))
    }
}
