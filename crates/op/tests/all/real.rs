//! Blocks of public rollups.

use warpline_engine::{Engine, EngineConfig};
use warpline_op::{OpStack, check, input_of, verify};
use warpline_replay::{Captured, Captures};
use warpline_testkit::shared_data;

use crate::rollup::in_all_ways;

#[test]
#[ignore = "needs shared data"]
fn real_blocks_reach_their_roots_on_disturbed_schedules() {
    let (mut blocks, mut state_roots) = (0, 0);
    for captured in Captures::open([shared_data("findings/chains/data/op")]) {
        let Captured::Block(origin, capture) = captured.unwrap() else { continue };
        let input = input_of(*capture, origin.clone()).unwrap();
        let engine =
            Engine::new(OpStack::new(input.chain.clone()).unwrap(), EngineConfig::with_threads(3))
                .unwrap();
        assert_eq!(check(&input), Ok(()), "{origin}");
        let output = in_all_ways(&engine, &input.block, &input.parent)
            .unwrap_or_else(|it| panic!("{origin}: {it}"));
        let proof = verify(&input, &output).unwrap_or_else(|it| panic!("{origin}: {it}"));
        blocks += 1;
        state_roots += usize::from(proof.is_complete());
    }
    assert_eq!((blocks, state_roots), (51, 49));
}
