//! The USB stick. The long tests boot it on emulated PCs: `make test-long GROUP=stick`.

mod long;
mod pairing;
mod site;
