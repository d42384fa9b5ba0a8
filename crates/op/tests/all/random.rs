//! Random blocks of rollups. `WARPLINE_FUZZ_BLOCKS` sets their number.

use std::sync::Arc;

use warpline_fuzz::{Block, Effort, Rules, block_seed, check};

#[test]
fn random_blocks_agree_in_all_ways() {
    let blocks = std::env::var("WARPLINE_FUZZ_BLOCKS").map_or(48, |count| count.parse().unwrap());
    let mut valid = 0;
    for (index, rules) in (0..blocks).zip(Rules::OP_STACK.iter().cycle()) {
        let generated = Arc::new(Block::random(block_seed(1, index), Some(*rules)).generate());
        assert!(generated.op_block().unwrap().transactions[0].is_deposit());
        let tally = check(&generated, &Effort::default(), index)
            .unwrap_or_else(|it| panic!("block {index} of {rules}: {it}"));
        valid += u64::from(tally.valid);
    }
    assert!(valid > blocks / 3, "only {valid} of {blocks} blocks are valid");
}
