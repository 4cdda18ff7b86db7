//! Apps with real Docker and Compose on a pool of three hosts, driven only by `millpondctl`.

mod long;
