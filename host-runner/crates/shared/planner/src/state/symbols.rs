//! String interning for groups, tags, sites, hardware classes, images and storage pools.

use std::collections::HashMap;
use std::marker::PhantomData;

/// An interned name. Comparison is cheap, and the type parameter prevents mixing up kinds of name, such as
/// groups and tags.
pub struct Symbol<Vocabulary> {
    id: u32,
    vocabulary: PhantomData<fn() -> Vocabulary>,
}

// Implemented by hand because the derives would put bounds on the marker type.
impl<V> Clone for Symbol<V> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<V> Copy for Symbol<V> {}
impl<V> PartialEq for Symbol<V> {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}
impl<V> Eq for Symbol<V> {}
impl<V> PartialOrd for Symbol<V> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl<V> Ord for Symbol<V> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.id.cmp(&other.id)
    }
}
impl<V> std::hash::Hash for Symbol<V> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}
impl<V> std::fmt::Debug for Symbol<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "#{}", self.id)
    }
}

/// Interns the names of one kind.
#[derive(Debug, Clone)]
pub struct SymbolTable<Vocabulary> {
    // Never iterated, so hash order cannot affect decisions.
    ids: HashMap<Box<str>, u32>,
    names: Vec<Box<str>>,
    vocabulary: PhantomData<fn() -> Vocabulary>,
}

impl<V> Default for SymbolTable<V> {
    fn default() -> Self {
        Self {
            ids: HashMap::new(),
            names: Vec::new(),
            vocabulary: PhantomData,
        }
    }
}

impl<V> SymbolTable<V> {
    /// Returns the symbol for a name, interning it if it is new. No inventory has more than `u32::MAX` names.
    pub fn intern(&mut self, name: &str) -> Symbol<V> {
        if let Some(id) = self.ids.get(name) {
            return Symbol::new(*id);
        }
        let id = u32::try_from(self.names.len()).unwrap_or(u32::MAX);
        self.names.push(name.into());
        self.ids.insert(name.into(), id);
        Symbol::new(id)
    }

    /// Returns the name of a symbol, or an empty string if it is not in this table.
    pub fn resolve(&self, symbol: Symbol<V>) -> &str {
        self.names.get(symbol.id as usize).map_or("", |name| name)
    }
}

impl<V> Symbol<V> {
    /// Maps the symbol to one of `buckets` buckets.
    pub(super) fn bucket(self, buckets: u32) -> u32 {
        self.id % buckets
    }

    fn new(id: u32) -> Self {
        Self {
            id,
            vocabulary: PhantomData,
        }
    }
}

/// Marker for instance group names.
#[derive(Debug, Clone)]
pub enum Groups {}
/// Marker for tag names.
#[derive(Debug, Clone)]
pub enum Tags {}
/// Marker for site names.
#[derive(Debug, Clone)]
pub enum Sites {}
/// Marker for hardware class names.
#[derive(Debug, Clone)]
pub enum HardwareClasses {}
/// Marker for image names.
#[derive(Debug, Clone)]
pub enum Images {}
/// Marker for storage pool names.
#[derive(Debug, Clone)]
pub enum Storages {}

/// All symbol tables of a pool.
#[derive(Debug, Clone, Default)]
pub struct SymbolTables {
    /// Instance groups.
    pub groups: SymbolTable<Groups>,
    /// Host tags.
    pub tags: SymbolTable<Tags>,
    /// Sites.
    pub sites: SymbolTable<Sites>,
    /// Hardware classes.
    pub hardware: SymbolTable<HardwareClasses>,
    /// Images.
    pub images: SymbolTable<Images>,
    /// Storage pools.
    pub storages: SymbolTable<Storages>,
}
