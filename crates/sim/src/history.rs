//! Collects the events of a run for the checker.

use std::cell::{Ref, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use skua_checker::{Anomaly, Event, EventKind};
use tokio::sync::Notify;

use crate::world::{START_TIME, SimExecutor};

/// All clones share one history.
#[derive(Clone)]
pub struct History {
    world: SimExecutor,
    events: Rc<RefCell<Vec<Event>>>,
    slaves: Rc<RefCell<BTreeSet<String>>>,
    pub(crate) controller_decided: Rc<Notify>,
}

impl History {
    pub fn new(world: &SimExecutor) -> Self {
        let (events, slaves, controller_decided) = Default::default();
        Self { world: world.clone(), events, slaves, controller_decided }
    }

    /// Milliseconds since the start of the history.
    pub(crate) fn now(&self) -> i64 {
        self.world.now().since(START_TIME)
    }

    pub(crate) fn note(&self, what: EventKind) {
        if let EventKind::RoleSaved { machine, is_master } = &what {
            let mut slaves = self.slaves.borrow_mut();
            if *is_master {
                slaves.remove(machine)
            } else {
                slaves.insert(machine.clone())
            };
        }
        let event = Event { at: self.now(), what };
        crate::logs::record_event(&event);
        self.events.borrow_mut().push(event);
    }

    /// Records something that no fault allows.
    pub(crate) fn report(&self, anomaly: Anomaly, details: impl Into<String>) {
        self.note(EventKind::Observed { anomaly, details: details.into() });
    }

    /// True if the last saved file of this broker of a pair says `SLAVE`.
    pub(crate) fn is_slave(&self, broker: &str) -> bool {
        self.slaves.borrow().contains(broker)
    }

    pub fn events(&self) -> Ref<'_, Vec<Event>> {
        self.events.borrow()
    }

    /// All events, with one per line.
    pub fn text(&self) -> String {
        Vec::from_iter(self.events().iter().map(ToString::to_string)).join("\n")
    }
}
