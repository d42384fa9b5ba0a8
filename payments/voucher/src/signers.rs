//! Recovers the signers of vouchers. A busy seller does that in batches, because [`recover_signers`] needs a fraction
//! of the time for each signature then.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Signature};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::sleep};
use warpline_crypto::{Simd, recover_signers};

/// A batch of this size starts at once.
const BATCH: usize = 16;
/// The longest wait for further signatures.
const MAX_WAIT: Duration = Duration::from_millis(4);
/// A signature waits only if a whole batch has come from other channels within this time. A few payers would wait in
/// vain, because each sends its next voucher after the answer.
const BUSY_WITHIN: Duration = Duration::from_millis(16);

type Waiting = Vec<((Signature, B256), oneshot::Sender<Option<Address>>)>;

#[derive(Clone, Default)]
pub(crate) struct Signers(Arc<Mutex<Queue>>);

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

/// With the other sets, libsecp256k1 recovers one signer after the other.
fn gains_from_batches() -> bool {
    !matches!(Simd::active(), Simd::Portable | Simd::Neon)
}

impl Signers {
    /// The signer of `hash`, for a voucher of `channel`; `None` if the signature is invalid.
    pub(crate) async fn recover(
        &self,
        channel: B256,
        signature: Signature,
        hash: B256,
    ) -> Option<Address> {
        let (sender, signer) = oneshot::channel();
        let batch = {
            let mut queue = self.0.lock();
            let is_busy = queue.arrive(Instant::now(), channel) && gains_from_batches();
            queue.waiting.push(((signature, hash), sender));
            if is_busy && queue.waiting.len() == 1 {
                // The timer has its own task, because this caller can be cancelled.
                tokio::spawn(self.clone().end_wait(queue.batches));
            }
            (!is_busy || queue.waiting.len() >= BATCH).then(|| queue.start_batch())
        };
        batch.into_iter().for_each(answer);
        signer.await.ok()?
    }

    /// Starts the batch with this `number` after [`MAX_WAIT`], unless it has started by then.
    async fn end_wait(self, number: u64) {
        sleep(MAX_WAIT).await;
        let batch = {
            let mut queue = self.0.lock();
            (queue.batches == number).then(|| queue.start_batch())
        };
        batch.into_iter().for_each(answer);
    }
}

fn answer(batch: Waiting) {
    let (signed, senders): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
    for (sender, found) in senders.into_iter().zip(recover_signers(&signed)) {
        // Sending fails only if that caller was cancelled.
        _ = sender.send(found);
    }
}

#[cfg(test)]
mod tests {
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
        let signers = Signers::default();
        // Signatures count as recent until their time has come, so all of these wait.
        let later = Instant::now() + Duration::from_secs(3_600);
        signers.0.lock().arrivals.resize(BATCH * 4, (later, B256::ZERO));
        let tasks = Vec::from_iter((1..=41).map(|byte| {
            let (key, hash) = (Key::new(B256::repeat_byte(byte)), B256::repeat_byte(!byte));
            let (signature, expected) = match byte % 7 {
                0 => (Signature::new(U256::ZERO, U256::ONE, false), None),
                _ => (key.sign_hash(hash), Some(key.address)),
            };
            let signers = signers.clone();
            (tokio::spawn(async move { signers.recover(hash, signature, hash).await }), expected)
        }));
        tokio::task::yield_now().await;
        tasks.iter().step_by(4).for_each(|(task, _)| task.abort());
        for (_, (task, expected)) in tasks.into_iter().enumerate().filter(|(at, _)| at % 4 != 0) {
            assert_eq!(task.await.unwrap(), expected);
        }
    }
}
