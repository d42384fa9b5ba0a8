//! Completes a witness with [the code that its block writes](crate::block::own_code).

use std::sync::OnceLock;

use alloy_primitives::{Bytes, map::B256Map};
use parking_lot::Mutex;
use warpline_primitives::{RecoveredBlock, StateSource};

use super::Engine;
use crate::{
    BlockVm, EarlyEnd,
    block::{
        job::{Job, Senders},
        own_code::{self, Search, WithCode},
    },
    loops::Source,
    vm::erased,
};

impl<V: BlockVm> Engine<V> {
    /// `source`, with the code that `block` writes. The engine's methods call this. So must a caller that executes the
    /// transactions itself.
    #[doc(hidden)]
    pub fn with_own_code<'s, S: StateSource + ?Sized>(
        &'s self,
        block: &'s RecoveredBlock<V::Transaction>,
        source: &'s S,
    ) -> impl StateSource<Error = S::Error> + 's {
        self.completed(block, None, source)
    }

    /// As [`with_own_code`](Self::with_own_code), for a block whose `senders` may be pending.
    pub(super) fn completed<'s, S: StateSource + ?Sized>(
        &'s self,
        block: &'s RecoveredBlock<V::Transaction>,
        senders: Option<Senders<'s, V>>,
        source: &'s S,
    ) -> impl StateSource<Error = S::Error> + 's {
        let delegations = OnceLock::new();
        let all = OnceLock::<B256Map<Bytes>>::new();
        let find = move |hash, search| {
            let delegations = delegations.get_or_init(|| own_code::delegations(block));
            let execute = || {
                let found = Mutex::new(delegations.clone());
                let find = |hash, _| found.lock().get(&hash).cloned();
                let source: Source<'_> = &erased(WithCode { source, find });
                let env = self.vm.env(block);
                let job = Job { senders, ..self.job(block, &source, &env, EarlyEnd::default()) };
                (V::loops().find_created)(job, &found);
                std::mem::take(&mut *found.lock())
            };
            let known = match search {
                Search::Thorough if !delegations.contains_key(&hash) => all.get_or_init(execute),
                Search::Thorough | Search::Quick => all.get().unwrap_or(delegations),
            };
            known.get(&hash).cloned()
        };
        WithCode { source, find }
    }
}
