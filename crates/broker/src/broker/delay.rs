//! Messages with a delivery time: by delay level or by the timer (Java:
//! `HookUtils.handleScheduleMessage`).

use skua_config::Settings;
use skua_protocol::Millis;
use skua_protocol::names::{SCHEDULE_TOPIC, TIMER_TOPIC};
use skua_protocol::properties::{
    Properties, REAL_QID, REAL_TOPIC, TIMER_DEL_UNIQKEY, TIMER_DELAY_MS, TIMER_DELAY_SEC,
    TIMER_DELIVER_MS, TIMER_OUT_MS,
};
use skua_store::Store;

use super::queues::RoundRobin;
use crate::delay::DelayLevels;
use crate::error::RequestError;

/// The queue in which a message waits until its delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DelayTarget {
    pub topic: &'static str,
    pub queue: i32,
    /// Properties to add to the message.
    pub added: Vec<(&'static str, String)>,
    /// The slot of a timer message.
    pub timer_slot: Option<i64>,
}

/// Finds the queue in which a message waits for its delivery time.
pub(crate) struct DelayRouter<'a> {
    pub(super) delay: &'a DelayLevels,
    pub(super) store: &'a Store,
    pub(super) round_robin: &'a RoundRobin,
}

impl DelayRouter<'_> {
    /// The queue for a delay level, which must be more than 0.
    pub(crate) fn by_level(&self, level: i32, topic: &str, queue: i32) -> DelayTarget {
        DelayTarget {
            topic: SCHEDULE_TOPIC,
            queue: self.delay.level(level) - 1,
            added: vec![(REAL_TOPIC, topic.to_owned()), (REAL_QID, queue.to_string())],
            timer_slot: None,
        }
    }

    /// The queue of the timer, if the properties ask for a delivery time; `None` if they do not,
    /// or if that time has passed.
    pub(crate) fn by_timer(
        &self,
        settings: &Settings,
        given: Properties<'_>,
        topic: &str,
        queue: i32,
        now: Millis,
    ) -> Result<Option<DelayTarget>, RequestError> {
        let [seconds, millis, at] =
            given.get_each([TIMER_DELAY_SEC, TIMER_DELAY_MS, TIMER_DELIVER_MS]);
        let asked = [(seconds, 1000, now.0), (millis, 1, now.0), (at, 1, 0)];
        let asked =
            asked.into_iter().find_map(|(value, unit_ms, from)| Some((value?, unit_ms, from)));
        let Some((value, unit_ms, from)) = asked else { return Ok(None) };
        // The timer delivers this message now.
        if topic == TIMER_TOPIC || given.get(TIMER_OUT_MS).is_some() {
            return Ok(None);
        }
        if !settings.store.timer_wheel_enable {
            return Err(RequestError::TimerDisabled);
        }
        let max_ms = i64::from(settings.store.timer_max_delay_sec).saturating_mul(1000);
        let illegal = || RequestError::TimerIllegal { max_ms };
        let value: i64 = value.parse().map_err(|_| illegal())?;
        let due = from.saturating_add(value.saturating_mul(unit_ms));
        if due <= now.0 {
            // The message to delete has been delivered already.
            let deletes = given.get(TIMER_DEL_UNIQKEY).is_some();
            return if deletes { Err(illegal()) } else { Ok(None) };
        }
        if due - now.0 > max_ms {
            return Err(illegal());
        }
        let slot = self.store.timer_slot(Millis(due));
        self.check_flow(settings.store.timer_congest_num_each_slot, slot)?;
        Ok(Some(DelayTarget {
            topic: TIMER_TOPIC,
            queue: 0,
            added: vec![
                (TIMER_OUT_MS, slot.to_string()),
                (REAL_TOPIC, topic.to_owned()),
                (REAL_QID, queue.to_string()),
            ],
            timer_slot: Some(slot),
        }))
    }

    /// Refuses some messages if more than `limit` wait in the slot, and all messages if twice as
    /// many wait.
    fn check_flow(&self, limit: i32, slot: i64) -> Result<(), RequestError> {
        if limit == i32::MAX {
            return Ok(());
        }
        let limit = i64::from(limit);
        let waiting = i64::from(self.store.timer_waiting_at(slot)?);
        if waiting <= limit {
            return Ok(());
        }
        // Java refuses at random. Refusing every nth message has the same effect.
        let per_mille = 1000 * (waiting - limit) / limit.max(1);
        if waiting >= 2 * limit || i64::from(self.round_robin.next_queue(1000)) < per_mille {
            return Err(RequestError::TimerFlow { limit, waiting });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
