//! A real Debian VM on its way from libvirt into the pool, through the other import formats, and back.

mod debian_vm;
mod libvirt;
mod long;
