//! Recovers the signers of vouchers. A busy seller does that in batches, because [`recover_signers`] needs a fraction
//! of the time for each signature then.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Signature};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};
use warpline_crypto::recover_signers;

/// A batch of this size starts at once.
const BATCH: usize = 16;
/// The longest wait for further signatures.
const MAX_WAIT: Duration = Duration::from_millis(4);
/// A signature waits only if a whole batch has come from other channels within this time. A few payers would wait in
/// vain, because each sends its next voucher after the answer.
const BUSY_WITHIN: Duration = Duration::from_millis(16);

type Waiting = Vec<((Signature, B256), oneshot::Sender<Option<Address>>)>;

#[derive(Default)]
pub(crate) struct Signers(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    waiting: Waiting,
    /// The times and the channels of the last [`BATCH`] signatures, the oldest first.
    arrivals: VecDeque<(Instant, B256)>,
    /// The number of batches that have started.
    batches: u64,
}

impl Queue {
    /// Returns whether the seller is busy.
    fn arrive(&mut self, now: Instant, channel: B256) -> bool {
        let is_other = self.arrivals.iter().all(|(_, it)| *it != channel);
        self.arrivals.push_back((now, channel));
        let oldest = (self.arrivals.len() > BATCH).then(|| self.arrivals.pop_front()).flatten();
        is_other && oldest.is_some_and(|(it, _)| now.duration_since(it) < BUSY_WITHIN)
    }

    fn start_batch(&mut self) -> Waiting {
        self.batches += 1;
        std::mem::take(&mut self.waiting)
    }
}

impl Signers {
    /// The signer of `hash`, for a voucher of `channel`; `None` if the signature is invalid.
    pub(crate) async fn recover(
        &self,
        channel: B256,
        signature: Signature,
        hash: B256,
    ) -> Option<Address> {
        let (sender, mut signer) = oneshot::channel();
        let (own, batch) = {
            let mut queue = self.0.lock();
            let is_busy = queue.arrive(Instant::now(), channel);
            queue.waiting.push(((signature, hash), sender));
            (queue.batches, (!is_busy || queue.waiting.len() >= BATCH).then(|| queue.start_batch()))
        };
        // Each caller has its own timer, so a cancelled one holds up no other.
        let batch = match batch {
            Some(batch) => batch,
            None => match timeout(MAX_WAIT, &mut signer).await {
                Ok(signer) => return signer.ok()?,
                Err(_) => {
                    let mut queue = self.0.lock();
                    if queue.batches == own { queue.start_batch() } else { Vec::new() }
                }
            },
        };
        let (signed, senders): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        for (sender, found) in senders.into_iter().zip(recover_signers(&signed)) {
            // Sending fails only if that caller was cancelled.
            _ = sender.send(found);
        }
        signer.await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use alloy_primitives::U256;
    use warpline_primitives::Key;

    use super::*;

    #[test]
    fn only_many_quick_payers_wait() {
        for (payers, gap_us, expected) in
            [(1, 1, false), (16, 1, false), (17, 900, true), (99, 1_100, false)]
        {
            let (start, mut queue) = (Instant::now(), Queue::default());
            let arrive = |at: u8| {
                let now = start + Duration::from_micros(gap_us * u64::from(at));
                queue.arrive(now, B256::repeat_byte(at % payers))
            };
            assert_eq!(Vec::from_iter((0..50).map(arrive))[BATCH..], [expected; 34], "{payers}");
        }
    }

    #[tokio::test]
    async fn each_caller_gets_its_own_signer_although_others_are_cancelled() {
        let signers = Arc::new(Signers::default());
        // Signatures count as recent until their time has come, so all of these wait.
        let later = Instant::now() + Duration::from_secs(3_600);
        signers.0.lock().arrivals.resize(BATCH * 4, (later, B256::ZERO));
        let tasks = Vec::from_iter((1..=41).map(|byte| {
            let (key, hash) = (Key::new(B256::repeat_byte(byte)), B256::repeat_byte(!byte));
            let (signature, expected) = match byte % 7 {
                0 => (Signature::new(U256::ZERO, U256::ONE, false), None),
                _ => (key.sign_hash(hash), Some(key.address)),
            };
            let signers = Arc::clone(&signers);
            (tokio::spawn(async move { signers.recover(hash, signature, hash).await }), expected)
        }));
        tokio::task::yield_now().await;
        tasks.iter().step_by(4).for_each(|(task, _)| task.abort());
        for (_, (task, expected)) in tasks.into_iter().enumerate().filter(|(at, _)| at % 4 != 0) {
            assert_eq!(task.await.unwrap(), expected);
        }
    }
}
