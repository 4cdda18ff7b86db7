//! A bounding-box tree (k-d tree) over all hosts, for finding the best host without a linear scan.
//!
//! Each node stores bounds on its hosts' loads, load per unit of resource and free capacity, and the union of
//! their flags. The search behind `placement::choose` prunes a node if these show that none of its hosts can
//! pass the filters or beat the best result so far.
//!
//! Updating a host refits the boxes from its leaf to the root. Boxes are tight only while similar hosts share
//! a subtree, so the tree is rebuilt after many updates.

mod bounds;
mod flags;
mod tree;

pub use bounds::{BoundingBox, HostPoint, PROJECTION_AXES, project_load};
pub use flags::HostFlags;
pub use tree::{HostTree, HostTreeNode};
