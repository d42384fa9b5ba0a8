//! Exhaustive checks of the rules around Tendermint, with the model checker Stateright. Each model
//! can also run the flawed rules of release 0.2.0, to show that the checker finds their violation.

mod certificates;
mod deadlines;

use std::{fmt::Debug, hash::Hash};

use stateright::{Checker as _, Model};

/// Visits all states, and returns the violated properties. A model must also reach each of its goals.
fn violations<
    M: Model<
            State: Clone + PartialEq + Debug + Hash + Send + Sync,
            Action: Clone + PartialEq + Debug,
        > + Debug
        + Send
        + Sync
        + 'static,
>(
    model: M,
) -> Vec<&'static str> {
    let checker = model.checker().spawn_bfs().join();
    println!("{} states: {:?}", checker.unique_state_count(), checker.model());
    let is_violated = |it: &stateright::Property<M>| {
        let path = checker.discovery(it.name).map(stateright::Path::into_actions);
        let is_violated = path.is_some() == (it.expectation == stateright::Expectation::Always);
        if is_violated {
            println!("  not \"{}\": {path:?}", it.name);
        }
        is_violated
    };
    checker.model().properties().into_iter().filter(is_violated).map(|it| it.name).collect()
}
