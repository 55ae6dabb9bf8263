//! Encoded routes, so that a query needs only one search.

use std::collections::HashMap;

use bytes::Bytes;

use super::estimate::CACHE_ENTRY_OVERHEAD_BYTES;
use crate::memory::MemoryQuota;

pub(crate) struct RouteCache {
    routes: HashMap<Box<str>, Bytes>,
    pub account: MemoryQuota,
}

fn bytes_of(topic: &str, route: &Bytes) -> usize {
    CACHE_ENTRY_OVERHEAD_BYTES + topic.len() + route.len()
}

impl RouteCache {
    pub(crate) fn new(limit: usize) -> Self {
        Self { routes: HashMap::new(), account: MemoryQuota::new("route_cache", limit) }
    }

    pub(crate) fn get(&self, topic: &str) -> Option<Bytes> {
        self.routes.get(topic).cloned()
    }

    /// Adds a missing route. A full cache starts again, so that routes that nobody asks for do not stay.
    pub(crate) fn insert(&mut self, topic: &str, route: &Bytes) {
        let bytes = bytes_of(topic, route);
        if bytes > self.account.limit() {
            return;
        }
        if !self.account.fits(bytes) {
            self.clear();
        }
        self.account.replace(0, bytes);
        self.routes.insert(topic.into(), route.clone());
    }

    pub(crate) fn remove(&mut self, topic: &str) {
        if let Some(route) = self.routes.remove(topic) {
            self.account.replace(bytes_of(topic, &route), 0);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.routes = HashMap::new();
        self.account.replace(self.account.used(), 0);
    }
}
