//! Exhaustive checks of the rules around Tendermint, with the model checker Stateright. Each model
//! can also run with a planted fault, and a test shows that the checker finds it.

mod certificates;
mod deadlines;

use std::{fmt::Debug, hash::Hash};

use stateright::{Checker as _, HasDiscoveries, Model};

trait Checked:
    Model<State: Clone + PartialEq + Debug + Hash + Send + Sync, Action: Clone + PartialEq + Debug>
    + Debug
    + Send
    + Sync
    + 'static
{
    /// Visits all states, and returns the violated properties. A model must also reach each of its goals.
    fn violations(self) -> Vec<&'static str> {
        let checker = self.checker().spawn_bfs().join();
        println!("{} states: {:?}", checker.unique_state_count(), checker.model());
        let is_violated = |it: &stateright::Property<Self>| {
            let path = checker.discovery(it.name).map(stateright::Path::into_actions);
            let is_violated = path.is_some() == (it.expectation == stateright::Expectation::Always);
            if is_violated {
                println!("  not \"{}\": {path:?}", it.name);
            }
            is_violated
        };
        checker.model().properties().into_iter().filter(is_violated).map(|it| it.name).collect()
    }

    /// Whether a state violates the invariant `name`. The search ends at the first such state.
    fn violates(self, name: &'static str) -> bool {
        let until = HasDiscoveries::AnyOf([name].into());
        let checker = self.checker().finish_when(until).spawn_bfs().join();
        let path = checker.discovery(name).map(stateright::Path::into_actions);
        println!("{:?}\n  not \"{name}\": {path:?}", checker.model());
        path.is_some()
    }
}
